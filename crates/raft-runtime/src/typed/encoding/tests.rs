//! Single values in both encodings, and in programs of several versions.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;

const fn named(version: u32) -> Format {
    Format::new(Encoding::Named, version)
}

const COMPACT: Format = Format::new(Encoding::Compact, 0);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct First {
    name: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Second {
    count: u64,
    name: String,
    phone: Option<String>,
    is_new: bool,
    marks: BTreeMap<(u8, u8), Vec<i8>>,
}

fn ada() -> Second {
    Second { name: "Ada".into(), ..Second::default() }
}

/// Programs store these bytes, so they must not change.
#[test]
fn a_named_value_has_a_version_a_fingerprint_and_field_names() {
    let bytes = named(3).write_checked::<First>(First { name: "Ada".into() }).unwrap();
    assert_eq!((&bytes[..3], &bytes[11..]), (&b"\xc1\x03\xcf"[..], &b"\x81\xa4name\xa3Ada"[..]));
}

#[test]
fn a_new_field_is_read_in_both_directions_until_it_is_used() {
    let first = First { name: "Ada".into() };
    for version in [1, 2] {
        assert_eq!(named(version).read(&named(1).write(&first).unwrap()), Ok(ada()));
        assert_eq!(named(1).read(&named(version).write(&ada()).unwrap()).as_ref(), Ok(&first));
        for used in [
            Second { count: 1, ..ada() },
            Second { phone: Some("Ada".into()), ..ada() },
            Second { is_new: true, ..ada() },
            Second { marks: [((1, 2), vec![-1])].into(), ..ada() },
        ] {
            let bytes = named(version).write(&used).unwrap();
            assert!(named(1).read::<First>(&bytes).unwrap_err().contains(") would drop;"));
            assert!(named(3).dropping_below(version).read::<First>(&bytes).is_err());
            let converting = named(3).dropping_below(3);
            assert_eq!(converting.read(&bytes).as_ref(), Ok(&first));
            assert!(converting.read_command::<First>(EntryId::ZERO, &bytes).is_err());
        }
    }
}

#[test]
fn a_field_of_a_command_is_removed_by_way_of_an_option() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Push<T> {
        name: String,
        priority: T,
    }
    fn push<T>(priority: T) -> Push<T> {
        Push { name: "Ada".into(), priority }
    }
    let old = named(1).write(&push(7)).unwrap();
    assert_eq!(named(2).read_command(EntryId::ZERO, &old).ok(), Some(push(Some(7))));
    let [used, unused] = [Some(7), None].map(|it| named(2).write(&push(it)).unwrap());
    assert_eq!(named(1).read_command(EntryId::ZERO, &used).ok(), Some(push(7)));
    named(3).read_command::<First>(EntryId::ZERO, &unused).unwrap();
    let new = named(3).write(&First { name: "Ada".into() }).unwrap();
    assert_eq!(named(2).read_command(EntryId::ZERO, &new).ok(), Some(push(None::<u8>)));
}

#[test]
fn both_encodings_lend_their_texts_to_a_type() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "&str")]
    struct Code(String);
    impl From<&str> for Code {
        fn from(text: &str) -> Self {
            Self(text.to_owned())
        }
    }
    for format in [named(0), COMPACT] {
        format.write_command(&Code::from("EUR")).unwrap();
    }
}

#[test]
fn neither_encoding_reads_the_other() {
    let error = named(0).read::<Second>(&COMPACT.write(&ada()).unwrap()).unwrap_err();
    assert_eq!(error, "the value was not stored with Encoding::Named");
    assert!(COMPACT.read::<Second>(&named(0).write(&ada()).unwrap()).is_err());
}

#[test]
fn a_skipped_field_is_refused_although_the_bytes_would_decode() {
    #[derive(Serialize, Deserialize)]
    struct Shifted {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        rest: Vec<u8>,
    }
    let value = Shifted { first: None, rest: vec![0] };
    let bytes = COMPACT.write(&(&value, 0_u8)).unwrap();
    assert_eq!(COMPACT.read::<Shifted>(&bytes).unwrap().first, Some(0));
    let error = COMPACT.write_checked::<Shifted>(&value).unwrap_err();
    assert!(error.starts_with("the field `first` is skipped") && error.contains("Named"));
    assert!(named(0).write_checked::<Shifted>(&value).is_ok());
}

#[test]
fn a_named_value_that_would_change_or_overflow_the_stack_is_refused() {
    #[derive(Serialize, Deserialize)]
    enum List {
        End,
        More(Box<Self>),
    }
    let check = |value: Option<Option<u8>>| named(0).write_checked::<Option<Option<u8>>>(value);
    assert!(check(None).is_ok() && check(Some(Some(0))).is_ok());
    assert_eq!(check(Some(None)), Err(CHANGED.to_owned()));
    let list = |len| (0..len).fold(List::End, |rest, _| List::More(Box::new(rest)));
    assert!(named(0).write_checked::<List>(list(256)).is_ok());
    assert!(named(0).write_checked::<List>(list(257)).unwrap_err().contains("256 levels"));
    assert!(COMPACT.write_checked::<List>(list(257)).is_ok());
    assert!(named(0).write(&list(257)).is_ok(), "a read shows it, and stops no node");
}

#[test]
fn a_compact_variant_that_would_read_back_as_the_next_one_is_refused() {
    #[derive(Serialize, Deserialize)]
    enum Command {
        Open,
        #[serde(skip)]
        _Local,
        Deposit(u64),
        Withdraw(u64),
    }
    let check = |command: Command| COMPACT.write_checked::<Vec<Command>>(vec![command]);
    assert!(check(Command::Open).is_ok());
    assert_eq!(check(Command::Deposit(5)), Err(SHIFTED.to_owned()));
}

#[test]
fn a_compact_struct_with_a_tag_is_refused_also_if_its_bytes_can_be_misread() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Put {
        key: u64,
        data: Vec<u8>,
    }
    for len in 0..200 {
        let refusal = COMPACT.write_checked::<Put>(Put { key: 9, data: vec![0; len] }).unwrap_err();
        assert!(refusal.starts_with("the type uses the serde tag `type`"), "{refusal}");
    }
}

#[test]
fn a_compact_value_may_be_normalized_when_it_is_read_but_not_misread() {
    use serde::{Deserializer, Serializer};
    fn some<'a, D: Deserializer<'a>>(from: D) -> Result<Option<Box<Option<u8>>>, D::Error> {
        Deserialize::deserialize(from).map(Some)
    }
    fn signed<S: Serializer>(amount: &impl AsRef<u32>, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_i64((*amount.as_ref()).into())
    }
    fn trimmed<'a, D: Deserializer<'a>>(from: D) -> Result<String, D::Error> {
        String::deserialize(from).map(|it| it.trim().to_owned())
    }
    #[derive(Serialize, Deserialize)]
    enum Command {
        Patch(#[serde(deserialize_with = "some")] Option<Box<Option<u8>>>),
        Deposit(#[serde(serialize_with = "signed")] Box<u32>),
        Name(#[serde(deserialize_with = "trimmed")] String),
    }
    let check = |command: Command| COMPACT.write_checked::<Command>(command).map(drop);
    assert_eq!(check(Command::Patch(None)), Err(MISREAD.to_owned()));
    assert_eq!(check(Command::Deposit(100.into())), Err(MISREAD.to_owned()));
    assert_eq!(check(Command::Name(" Ada ".to_owned())), Ok(()));
}

#[test]
fn every_reader_of_commands_refuses_missing_and_extra_bytes() {
    for format in [named(1), COMPACT] {
        let whole = format.write_command(&ada()).unwrap();
        let results = |bytes: &[u8]| {
            [
                format.read_command::<Second>(EntryId::ZERO, bytes).is_ok(),
                format.read_limited::<Second>(bytes).is_ok(),
                format.check::<Second>(bytes).is_ok(),
            ]
        };
        assert_eq!(results(&whole), [true; 3]);
        for len in 0..whole.len() {
            assert_eq!(results(&whole[..len]), [false; 3], "{len} bytes");
        }
        for extra in 0..=u8::MAX {
            assert_eq!(results(&[&whole[..], &[extra]].concat()), [false; 3], "byte {extra}");
        }
    }
}

#[test]
fn a_command_of_a_remote_client_is_decoded_once_and_may_not_lose_a_field() {
    thread_local!(static DECODED: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    #[derive(Serialize, Deserialize)]
    #[serde(from = "u8")]
    struct Counted(u8);
    impl From<u8> for Counted {
        fn from(number: u8) -> Self {
            DECODED.set(DECODED.get() + 1);
            Self(number)
        }
    }
    for format in [named(1), COMPACT] {
        let bytes = format.write_command(&Counted(7)).unwrap();
        DECODED.set(0);
        format.read_limited::<Counted>(&bytes).unwrap();
        assert_eq!(DECODED.get(), 1);
    }
    let bytes = named(1).write_command(&Second { count: 1, ..ada() }).unwrap();
    assert!(named(1).read_limited::<First>(&bytes).unwrap_err().contains(") would drop;"));
}
