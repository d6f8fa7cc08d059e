//! The FUSE side of the disk: replies to the file system calls that members make.
//!
//! * The kernel caches nothing: files are opened for direct I/O, and names and lengths are looked
//!   up each time. So every reader sees the effect of a power failure at once.
//! * The kernel handles file locks itself, and releases them when their process ends.
//! * Owners, modes and times are not stored. Calls that no member makes are not implemented.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, TimeOrNow,
    WriteFlags,
};

use super::Medium;
use super::content::Content;
use super::tree::{Names, Node, Tree};

/// How long the kernel may cache a reply.
const NO_TIME: Duration = Duration::ZERO;

/// The size of the disk: 64 GiB.
const BLOCKS: u64 = 1 << 24;
const BLOCK_BYTES: u32 = 4096;

pub(super) struct Server(pub(super) Arc<Medium>);

fn attributes(tree: &Tree, number: u64) -> Result<FileAttr, Errno> {
    let (kind, perm, size) = match tree.node(number)? {
        Node::File(content) => (FileType::RegularFile, 0o644, content.len() as u64),
        Node::Directory(_) => (FileType::Directory, 0o755, 0),
    };
    Ok(FileAttr {
        ino: INodeNo(number),
        size,
        blocks: size.div_ceil(512),
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm,
        nlink: 1,
        uid: rustix::process::getuid().as_raw(),
        gid: rustix::process::getgid().as_raw(),
        rdev: 0,
        blksize: BLOCK_BYTES,
        flags: 0,
    })
}

fn answer_entry(reply: ReplyEntry, result: Result<FileAttr, Errno>) {
    match result {
        Ok(attributes) => reply.entry(&NO_TIME, &attributes, Generation(0)),
        Err(error) => reply.error(error),
    }
}

fn answer(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

pub(super) fn sync_file(medium: &Medium, file: u64, reply: ReplyEmpty) {
    answer(reply, medium.sync(|tree| tree.file(file).map(Content::sync)));
}

/// Converts a file offset, which fits because the files are in memory.
fn place(number: u64) -> usize {
    usize::try_from(number).expect("files fit into memory")
}

impl Filesystem for Server {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.0.query(|tree| {
            let number = tree.look_up(parent.0, name)?;
            attributes(tree, number)
        });
        answer_entry(reply, found);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.0.query(|tree| attributes(tree, ino.0)) {
            Ok(attributes) => reply.attr(&NO_TIME, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        _mode: Option<u32>,
        _uid: Option<u32>,
        _gid: Option<u32>,
        size: Option<u64>,
        _atime: Option<TimeOrNow>,
        _mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        _: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let result = self.0.change(|tree| {
            if let Some(size) = size {
                tree.file(ino.0)?.set_len(place(size));
            }
            attributes(tree, ino.0)
        });
        match result {
            Ok(attributes) => reply.attr(&NO_TIME, &attributes),
            Err(error) => reply.error(error),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: u32,
        _umask: u32,
        _: Owner,
        reply: ReplyEntry,
    ) {
        let made = self.0.change(|tree| {
            let number = tree.create(parent.0, name, Node::Directory(Names::default()))?;
            attributes(tree, number)
        });
        answer_entry(reply, made);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        _mode: u32,
        _umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        let made = self.0.change(|tree| {
            let number = tree.create(parent.0, name, Node::File(Content::default()))?;
            attributes(tree, number)
        });
        match made {
            Ok(attributes) => reply.created(
                &NO_TIME,
                &attributes,
                Generation(0),
                FileHandle(0),
                FopenFlags::FOPEN_DIRECT_IO,
            ),
            Err(error) => reply.error(error),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer(reply, self.0.change(|tree| tree.remove(parent.0, name)));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer(reply, self.0.change(|tree| tree.remove(parent.0, name)));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !flags.is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let (from, to) = ((parent.0, name), (newparent.0, newname));
        answer(reply, self.0.change(|tree| tree.rename(from, to)));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.0.query(|tree| Ok(tree.file(ino.0)?.read(place(offset), size as usize))) {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let is_full = self.0.0.borrow().is_full;
        let written = self.0.change(|tree| {
            let file = tree.file(ino.0)?;
            if is_full && place(offset) + data.len() > file.len() {
                return Err(Errno::ENOSPC);
            }
            file.write(place(offset), data);
            Ok(u32::try_from(data.len()).expect("requests have a largest size"))
        });
        match written {
            Ok(bytes) => reply.written(bytes),
            Err(error) => reply.error(error),
        }
    }

    /// Does nothing, because closing a file makes nothing durable.
    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        let mut reply = Some(reply);
        self.0.0.send_modify(|state| {
            if let Some(held) = &mut state.held_syncs {
                held.extend(reply.take().map(|reply| (ino.0, reply)));
            }
        });
        if let Some(reply) = reply {
            sync_file(&self.0, ino.0, reply);
        }
    }

    fn fsyncdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        _datasync: bool,
        reply: ReplyEmpty,
    ) {
        answer(reply, self.0.sync(|tree| tree.sync_names(ino.0)));
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let found = self.0.query(|tree| {
            let names = tree.list(ino.0)?;
            let kind = |number| attributes(tree, number).map(|attributes| attributes.kind);
            names.into_iter().map(|(name, number)| Ok((number, kind(number)?, name))).collect()
        });
        let names: Vec<_> = match found {
            Ok(names) => names,
            Err(error) => return reply.error(error),
        };
        for (next, (number, kind, name)) in (1..).zip(names).skip(place(offset)) {
            if reply.add(INodeNo(number), next, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let state = self.0.0.borrow();
        let free = state.free_bytes.map_or(BLOCKS, |free| free / u64::from(BLOCK_BYTES));
        let free = if state.is_full { 0 } else { free };
        reply.statfs(BLOCKS, free, free, BLOCKS, BLOCKS, BLOCK_BYTES, 255, BLOCK_BYTES);
    }
}
