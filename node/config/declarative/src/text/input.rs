//! The input of the YAML parser, which lets it accept five forms that YAML 1.2 forbids and Kong's libyaml loads: a comment
//! without a space before it, an alias as a key (`*a: 1`), a `|` or `>` at the indentation of its key, and within brackets a lone
//! `-` and indentation with tabs.
//!
//! granit-parser 3.2 has no options for these. The methods rely on how its scanner calls them, which the tests in
//! `yaml.rs` check after an upgrade.

use granit_parser::{
    BorrowedInput, Input, StrInput,
    input::{SkipTabs, WhitespaceResult, is_flow},
};

pub(super) struct KongInput<'t> {
    text: &'t str,
    input: StrInput<'t>,
    open_brackets: usize,
    /// The offset at which the indentation of the latest line within brackets ends.
    indentation_end: usize,
    /// The offset of the latest `|` or `>` before which a space was shown, and whether the scanner has skipped that space.
    padding: Option<(usize, bool)>,
}

impl<'t> KongInput<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        KongInput {
            text,
            input: StrInput::new(text),
            open_brackets: 0,
            indentation_end: 0,
            padding: None,
        }
    }

    #[inline]
    fn offset(&self) -> usize {
        self.input.byte_offset().unwrap_or_default()
    }

    #[cold]
    fn is_behind_alias(&self) -> bool {
        let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
        let before = &self.text[..self.offset()];
        before.ends_with(is_in_name) && before.trim_end_matches(is_in_name).ends_with('*')
    }

    /// Returns whether to show a space before the `|` or `>` at the offset, because it begins its line and a block scalar.
    #[cold]
    fn pads_indicator(&mut self) -> bool {
        let offset = self.offset();
        if let Some((padded, is_skipped)) = self.padding
            && padded == offset
        {
            return !is_skipped;
        }
        let Some(above) = self.text[..offset].trim_end_matches(' ').strip_suffix('\n') else {
            return false;
        };
        // Behind the header of a block scalar or an escaped line end, the character is content.
        let line = above.trim_end().rsplit('\n').next().unwrap_or_default();
        let is_header = |word: &str| {
            let rest = word.trim_start_matches(['|', '>']);
            let behind = rest.trim_start_matches(|letter: char| matches!(letter, '+' | '-' | '1'..='9'));
            rest.len() + 1 == word.len() && (behind.is_empty() || behind.starts_with('#'))
        };
        if line.ends_with('\\') || line.split([' ', '\t']).any(is_header) {
            return false;
        }
        self.padding = Some((offset, false));
        true
    }
}

/// Defines methods that call those of the `StrInput`, which are faster than the defaults of the trait.
macro_rules! delegate {
    ($receiver:ty: $(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(#[inline]
        fn $name(self: $receiver $(, $argument: $type)*) $(-> $result)? {
            self.input.$name($($argument),*)
        })*
    };
}

impl Input for KongInput<'_> {
    /// The scanner calls this directly behind a token, so a bracket before the offset is not part of a scalar.
    #[inline]
    fn skip_ws_to_eol_blanks(&mut self, tabs: SkipTabs) -> (usize, WhitespaceResult) {
        match self.text.as_bytes()[..self.offset()].last() {
            Some(b'[' | b'{') => self.open_brackets += 1,
            Some(b']' | b'}') => self.open_brackets = self.open_brackets.saturating_sub(1),
            _ => {}
        }
        let (count, blanks) = self.input.skip_ws_to_eol_blanks(tabs);
        let has_space = blanks.has_valid_yaml_ws() || self.input.peek() == '#';
        (count, WhitespaceResult::new(blanks.found_tabs(), has_space))
    }

    #[inline]
    fn skip(&mut self) {
        if self.padding == Some((self.offset(), false)) {
            self.padding = Some((self.offset(), true));
            return;
        }
        if self.open_brackets > 0 && self.input.peek() == '\n' {
            let line = self.text[self.offset() + 1..].trim_start_matches([' ', '\t']);
            self.indentation_end = self.text.len() - line.len();
        }
        self.input.skip();
    }

    /// Shows a comma for the colon of `*a: 1`, so that the name of the alias ends there. The scanner takes the content of
    /// scalars from other methods.
    #[inline]
    fn look_ch(&mut self) -> char {
        match self.input.look_ch() {
            '\t' => self.peek(),
            ':' if self.is_behind_alias() => ',',
            next @ ('|' | '>') => match self.pads_indicator() {
                true => ' ',
                false => next,
            },
            next => next,
        }
    }

    #[inline]
    fn peek(&self) -> char {
        match self.input.peek() {
            '\t' if self.offset() < self.indentation_end => ' ',
            next => next,
        }
    }

    /// Shows a letter behind the dash of `[-]`, so that the scanner begins a scalar, which then ends at the bracket.
    #[inline]
    fn peek_nth(&self, n: usize) -> char {
        match self.input.peek_nth(n) {
            next if n == 1 && is_flow(next) && self.input.peek() == '-' => 'a',
            next => next,
        }
    }

    delegate! { &Self:
        fn buflen() -> usize;
        fn bufmaxlen() -> usize;
        fn byte_offset() -> Option<usize>;
        fn slice_bytes(start: usize, end: usize) -> Option<&str>;
        fn next_can_be_plain_scalar(in_flow: bool) -> bool;
        fn next_is_blank() -> bool;
        fn next_is_break() -> bool;
        fn next_is_blank_or_break() -> bool;
        fn next_is_blank_or_breakz() -> bool;
        fn next_is_z() -> bool;
    }

    delegate! { &mut Self:
        fn lookahead(count: usize);
        fn raw_read_ch() -> char;
        fn raw_read_non_breakz_ch() -> Option<char>;
        fn skip_n(count: usize);
        fn skip_while_non_breakz() -> usize;
        fn fetch_block_scalar_line(out: &mut String) -> usize;
        fn take_quoted_scalar_chunk(single: bool) -> (&str, usize);
        fn fetch_plain_scalar_chunk(out: &mut String, count: usize, in_flow: bool) -> (bool, usize);
        fn skip_plain_scalar_chunk(count: usize, in_flow: bool) -> (bool, usize);
    }
}

impl<'t> BorrowedInput<'t> for KongInput<'t> {
    fn slice_borrowed(&self, start: usize, end: usize) -> Option<&'t str> {
        self.text.get(start..end)
    }
}
