//! Tests of the scanner: what it treats as code, and how it counts lines.

use super::Source;

fn code(source: &Source) -> String {
    source.code.iter().collect()
}

#[test]
fn comments_and_literals_are_not_code() {
    let source = Source::split("a(\"b { c\"); // d }\n/* e /* f */ g */ h");
    let code = code(&source);
    assert!(code.starts_with("a(\"\" \" \"\");"), "the words of a string are hidden: {code}");
    assert!(code.ends_with(" h"), "after a nested comment there is code again: {code}");
    assert!(!code.contains('}') && !code.contains('g'), "comments are blank: {code}");
    assert!(source.comments().contains("// d }"), "comments are kept apart");
    assert!(!source.comments().contains('h'), "code is not among the comments");
}

#[test]
fn code_and_comments_keep_the_lines_and_columns_of_the_file() {
    let text = "let ä = r#\"x\ny\"#; // ö\nlet b;";
    let source = Source::split(text);
    for part in [code(&source), source.comments().to_owned()] {
        let shape = |text: &str| text.lines().map(|l| l.chars().count()).collect::<Vec<_>>();
        assert_eq!(shape(&part), shape(text), "same shape");
    }
}

#[test]
fn braces_in_literals_of_every_spelling_are_not_code() {
    for text in [
        "a(\"}\\\"}\")",
        "b(r#\"}\"}\"#)",
        "c(b\"}\")",
        "d(br\"}\\\")",
        "e(b'}')",
        "f::<'a>('{', '\\'')",
    ] {
        assert!(!code(&Source::split(text)).contains(['{', '}']), "{text}");
    }
}

#[test]
fn a_string_over_three_lines_is_three_lines_of_code() {
    assert_eq!(Source::split("let a = \"x\ny\nz\";\n\n// no\n").lines_of_code(), 3);
}

#[test]
fn the_test_module_at_the_end_is_not_among_the_lines_of_code() {
    let text = "//! Doc.

fn f() {}

#[cfg(test)]
#[expect(x)]
mod tests {
    fn t() {}
}
";
    let source = Source::split(text);
    assert_eq!(source.lines_of_code(), 1);
    assert_eq!(source.test_module(), Some(5));
}

#[test]
fn a_test_module_followed_by_code_does_not_hide_that_code() {
    let source = Source::split("#[cfg(test)]\nmod tests {}\nfn f() {}\n");
    assert_eq!(source.test_module(), None);
    assert_eq!(source.lines_of_code(), 3);
}

#[test]
fn an_unfinished_file_is_read_to_its_end() {
    for text in ["fn f() {", "\"abc", "'", "/* a", "r#\"a", "fn", "'\\", "#[cfg(test)]", "b'"] {
        let source = Source::split(text);
        let _ = (source.lines_of_code(), source.test_module());
        assert_eq!(code(&source).chars().count(), text.chars().count(), "all of {text}");
    }
}
