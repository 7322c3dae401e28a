//! Pages long output on a terminal, as git does.

use std::io::{self, IsTerminal as _, Write as _};
use std::process::{Command, Stdio};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};

use super::output::print;

/// Prints text, through `$PAGER` or else `less` if standard output is a terminal.
pub(super) fn print_paged(text: &str) {
    if !(io::stdout().is_terminal() && is_shown(text)) {
        print(text);
    }
}

/// Runs the pager, and returns whether it showed the text.
#[expect(clippy::disallowed_methods, reason = "the pager is what its user has set")]
fn is_shown(text: &str) -> bool {
    let named = std::env::var("PAGER").ok().filter(|pager| !pager.trim().is_empty());
    let pager = named.as_deref().unwrap_or(LESS);
    let spawned = Command::new("sh").args(["-c", pager]).stdin(Stdio::piped()).spawn();
    let Ok(mut pager) = spawned else { return false };
    // Ignore Ctrl-C and leave it to the pager, which would lose its terminal if this process ended first.
    let _ = signal_hook::flag::register(signal_hook::consts::SIGINT, std::sync::Arc::default());
    if let Some(mut input) = pager.stdin.take() {
        let plain = AutoStream::choice(&io::stdout()) == ColorChoice::Never;
        let text = if plain { strip_str(text).to_string() } else { text.to_owned() };
        // The user may quit the pager before the end.
        let _ = input.write_all(text.as_bytes());
    }
    // These are the shell's codes for a command that is missing or not executable.
    pager.wait().is_ok_and(|status| !matches!(status.code(), Some(126 | 127)))
}

/// The default pager command. Its flags make `less` keep colours, and exit at once if the text fits on the screen.
const LESS: &str = "command -v less >/dev/null || exit 127; exec less -FRX";
