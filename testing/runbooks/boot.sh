#!/bin/sh
# boot.sh IMAGE DIRECTORY NAME: as process 1 of new namespaces, boots systemd on an overlay of
# IMAGE. The machine sees no device of the host, and the settings of the kernel are read-only.
set -eu
cd "$2"
mkdir changes scratch root
mount -t overlay overlay -o "lowerdir=$1,upperdir=changes,workdir=scratch" root
cd root
echo "$3" > etc/hostname
mkdir mnt/backups
mount --bind ../../backups mnt/backups
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount --bind "$CGROUP" sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . media
umount --lazy /media
exec env -i container=runbooks /usr/bin/setpriv \
    --bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read \
    /lib/systemd/systemd
