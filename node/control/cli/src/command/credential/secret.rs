//! Reads a secret from a prompt or from standard input, so that it is in neither the shell's history nor the list of
//! processes. An empty secret is refused, because the node would replace it with a generated one.

use std::io::{self, IsTerminal, Read, Write};

use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::terminal;

use crate::error::CommandError;

/// The maximum size of a secret on standard input. Clients send secrets in HTTP headers, so longer input must be the
/// wrong file.
const INPUT_MAX_BYTES: u64 = 16 << 10;

/// Reads a secret from a prompt or from standard input. `field` is the name of the secret's field, such as `password`,
/// and is used in the prompt and in errors.
pub(super) fn read(field: &str, errors: &mut dyn Write) -> Result<String, CommandError> {
    let secret = if io::stdin().is_terminal() {
        ask_twice(field, errors)
    } else {
        only_line(io::stdin().lock())
    };
    match secret {
        Ok(secret) if secret.is_empty() => Err(CommandError::Usage(format!(
            "the {field} is empty: type it at the prompt, or send it to standard input"
        ))),
        Ok(secret) => Ok(secret),
        Err(error) => Err(CommandError::Usage(format!("cannot read the {field}: {error}"))),
    }
}

fn only_line(input: impl Read) -> io::Result<String> {
    let bytes = troop_text::read_bytes(input, INPUT_MAX_BYTES)?;
    let text = troop_text::decode(&bytes)?;
    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') {
        return Err(io::Error::other("the input has more than one line"));
    }
    Ok(line.to_owned())
}

fn ask_twice(field: &str, errors: &mut dyn Write) -> io::Result<String> {
    let secret = ask(&format!("New {field}: "), errors)?;
    if !secret.is_empty() && ask(&format!("Repeat the {field}: "), errors)? != secret {
        return Err(io::Error::other("the two entries differ"));
    }
    Ok(secret)
}

/// Prompts for one line without echoing it, by putting the terminal into raw mode. Raw mode also delivers Ctrl-C as a
/// key instead of a signal, so the terminal is restored in that case too.
fn ask(prompt: &str, errors: &mut dyn Write) -> io::Result<String> {
    terminal::enable_raw_mode()?;
    let line = write!(errors, "{prompt}")
        .and_then(|()| errors.flush())
        .and_then(|()| typed_line());
    terminal::disable_raw_mode()?;
    writeln!(errors)?;
    line
}

fn typed_line() -> io::Result<String> {
    let mut line = String::new();
    loop {
        let Event::Key(key) = event::read()? else { continue };
        match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
            (KeyCode::Enter, _) | (KeyCode::Char('j'), true) => return Ok(line),
            (KeyCode::Char('c' | 'd'), true) => return Err(io::Error::other("the prompt was cancelled")),
            (KeyCode::Char('u'), true) => line.clear(),
            (KeyCode::Backspace, _) | (KeyCode::Char('h'), true) => {
                line.pop();
            }
            (KeyCode::Tab, _) => line.push('\t'),
            (KeyCode::Char(letter), false) => line.push(letter),
            _ => {}
        }
    }
}
