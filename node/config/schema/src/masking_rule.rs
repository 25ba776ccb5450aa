//! The rules for which part of a field is masked, and the text that replaces it.

pub use troop_stdx::MASK;

/// Which part of a field's strings is masked. The elements of a list or map inherit the rule, unless they set their
/// own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Masking {
    /// The whole value is masked if the field accepts vault references. Otherwise only
    /// credentials in a URL are masked.
    #[default]
    Derived,
    /// Nothing is masked, even if the field accepts vault references.
    Never,
    Whole,
    /// Like [`Masking::Whole`], for the value of a header whose name is in the sibling field `name`.
    HeaderValue,
    /// A value that a header or query argument is compared with. It is masked if that header or argument is named like
    /// a credential. The name comes from the map key or from the sibling field `name`.
    Condition,
    /// A route expression. The values in it are masked by the same rule as [`Masking::Condition`].
    Expression,
    /// Like [`Masking::Derived`], for a URL that may be relative or have no scheme.
    Url,
    /// In a string of the form `name:value`, the value is masked.
    AfterName,
    /// Like [`Masking::AfterName`], for body fields. Transformers are often configured to overwrite a body field with
    /// asterisks, so asterisks are accepted as a value unless they would replace a different stored value.
    AfterNameInBody,
}
