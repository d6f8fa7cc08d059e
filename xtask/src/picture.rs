//! Takes the picture of the console that the README shows.
//!
//! The program is `testing/e2e/src/bin/picture.rs`. It needs `chromium` and `chromedriver`.

use std::error::Error;
use std::path::Path;

use crate::{succeed, with_raftd};

/// Builds the programs, and replaces the picture.
pub(crate) fn run(root: &Path) -> Result<(), Box<dyn Error>> {
    succeed(with_raftd(root, "picture")?.arg(root.join("docs/images/console.png")))
}
