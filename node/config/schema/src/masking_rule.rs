//! How much of a field is masked, and with what.

/// What is shown in place of a secret. Null stays null, so that "none" and "hidden" can be distinguished.
pub const MASK: &str = "******";

/// What is hidden of the texts in a field. The elements of a list or map follow it, unless they have their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Masking {
    /// All if the field is referenceable or named like a secret; else the credentials in a URL.
    #[default]
    Derived,
    /// The field is no secret, although it is referenceable or named like one.
    Never,
    Whole,
    /// As [`Masking::Whole`], for a value that is given to the header which the field `name` beside it names.
    HeaderValue,
    /// A value that a header or a query argument is compared with. It is hidden if the header or argument is named like a
    /// credential. The name is the key of the map, or the field `name` beside the value.
    Condition,
    /// A route's expression. The values in it are hidden like those of [`Masking::Condition`].
    Expression,
    /// As [`Masking::Derived`], for a URL that may be relative or lack its scheme.
    Url,
    /// The value of `name:value`.
    AfterName,
    /// As [`Masking::AfterName`], for fields of a body: hiding one behind asterisks is a use of transformers, so
    /// they are accepted as a value unless they would replace another one.
    AfterNameInBody,
}
