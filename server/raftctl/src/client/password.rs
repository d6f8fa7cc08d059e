//! Passwords, asked for at a terminal without showing them, or read from a pipe.
//!
//! We don't use the `rpassword` crate, because it fails under `su -c`, drops tab characters, and
//! keeps Ctrl-C from reaching the calling script.

use std::io::{self, BufRead, IsTerminal as _, Read as _, Write as _};

use crate::client::User;
use crate::input::{InputError, without_bom};
use crate::output::eprint_line;
use crate::system::EchoOff;

/// Asks for a password: one line of the input, without its end.
pub(crate) fn ask(prompt: &str, input: &mut dyn BufRead) -> Result<String, InputError> {
    let quiet = EchoOff::begin();
    if quiet.is_some() {
        print_prompt(prompt);
    }
    let line = read(input);
    if quiet.is_some() {
        // The terminal did not echo the user's newline.
        print_prompt("\n");
    }
    line
}

/// Returns the user and its password, as etcdctl does. With a `password` that is not empty, all of
/// `user` is the name. Otherwise `NAME:PASSWORD` is split at the first colon, and a plain `NAME`
/// prompts for the password.
pub(crate) fn user(
    user: &str,
    password: Option<&str>,
    prompt: &str,
    input: &mut dyn BufRead,
) -> Result<User, InputError> {
    let (name, password) = match (password.filter(|word| !word.is_empty()), user.split_once(':')) {
        (Some(password), _) => (user, password.to_owned()),
        (None, Some((name, password))) => (name, password.to_owned()),
        (None, None) => (user, ask(prompt, input)?),
    };
    Ok(User { name: name.to_owned(), password })
}

fn read(input: &mut dyn BufRead) -> Result<String, InputError> {
    let mut line = Vec::new();
    input.take(PASSWORD_BYTES_MAX).read_until(b'\n', &mut line).map_err(InputError::Read)?;
    let text = str::from_utf8(without_bom(&line));
    let text = text.map_err(|error| InputError::Read(io::Error::other(error)))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Asks for a new password; at a terminal twice, because typing errors are invisible.
///
/// An empty password is refused, because it usually comes from a secret that does not exist yet.
pub(crate) fn ask_new(
    user: &str,
    is_interactive: bool,
    input: &mut dyn BufRead,
) -> Result<String, InputError> {
    let password = if is_interactive {
        ask(&format!("Password of {user}: "), input)?
    } else {
        first_word(&read(input)?)
    };
    if password.is_empty() {
        return Err(InputError::Empty { expected: "a password" });
    }
    if !is_interactive {
        return Ok(password);
    }
    if password.trim() != password {
        eprint_line("warning: the password starts or ends with whitespace, which is part of it");
    }
    if io::stdin().is_terminal() {
        let again = format!("Type password of {user} again for confirmation: ");
        if ask(&again, input)? != password {
            return Err(InputError::Passwords);
        }
    }
    Ok(password)
}

/// etcdctl takes one word, and a script has to set the same password with both programs.
fn first_word(line: &str) -> String {
    let mut words = line.split_whitespace();
    let first = words.next().unwrap_or_default();
    if words.next().is_some() {
        eprint_line(format_args!(
            "warning: the password is only the first word of the line, as in etcdctl; to use the \
             whole line, omit --interactive=false"
        ));
    }
    first.to_owned()
}

fn print_prompt(text: &str) {
    // A closed standard error is not a failure.
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// The limit of a line with a password: far more than the 72 bytes that a server accepts.
const PASSWORD_BYTES_MAX: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_from_a_pipe_is_its_first_line() {
        let mut input = &b"se cret\r\nmore\n"[..];
        assert_eq!(ask("?", &mut input).unwrap(), "se cret");
        assert_eq!(ask("?", &mut input).unwrap(), "more");
        assert_eq!(ask("?", &mut input).unwrap(), "");
    }

    /// An empty password counts as missing, as in etcdctl, because scripts pass empty variables.
    #[test]
    fn an_empty_password_is_none() {
        let user = |name, password| {
            let user = user(name, password, "?", &mut &b"typed\n"[..]).unwrap();
            (user.name, user.password)
        };
        let expected = |name: &str, password: &str| (name.to_owned(), password.to_owned());
        assert_eq!(user("ann:pw", Some("")), expected("ann", "pw"));
        assert_eq!(user("ann", Some("")), expected("ann", "typed"));
        assert_eq!(user("ann:pw", Some("other")), expected("ann:pw", "other"));
    }

    #[test]
    fn a_new_password_that_is_not_asked_for_is_one_word_as_with_etcdctl() {
        for mut input in [&b"s3cret \n"[..], b" \ts3cret\t\r\n", b"s3cret pass\n", b"s3cret"] {
            assert_eq!(ask_new("ann", false, &mut input).unwrap(), "s3cret");
        }
    }

    #[test]
    fn a_new_password_is_not_empty_and_has_no_byte_order_mark() {
        let new = |mut input: &[u8]| ask_new("ann", false, &mut input);
        assert_eq!(new(b"\xef\xbb\xbfs3cret\r\n").unwrap(), "s3cret");
        assert!(new(b"\xff\xfes\0\n\0").is_err(), "UTF-16 is refused");
        for nothing in [&b""[..], b"\n", b" \r\n", b"\xef\xbb\xbf\n"] {
            assert_eq!(new(nothing).unwrap_err().to_string(), "empty, expected a password");
        }
    }
}
