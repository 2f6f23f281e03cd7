//! Reads the attributes that the macros remove, and collects the mistakes in them.

use std::fmt::Display;

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::{Attribute, Error, Expr, ExprLit, Ident, Lit, LitInt, LitStr, Meta, Path, Type};

/// The compile errors of one expansion.
#[derive(Default)]
pub(crate) struct Mistakes(Vec<Error>);

impl Mistakes {
    /// Adds an error that points at these tokens.
    pub(crate) fn add(&mut self, tokens: impl ToTokens, text: impl Display) {
        self.0.push(Error::new_spanned(tokens, text));
    }

    pub(crate) fn ok<T>(&mut self, result: syn::Result<T>) -> Option<T> {
        result.map_err(|error| self.0.push(error)).ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl ToTokens for Mistakes {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        tokens.extend(self.0.iter().map(Error::to_compile_error));
    }
}

/// Removes the attribute with this name.
pub(crate) fn take(attributes: &mut Vec<Attribute>, name: &str) -> Option<Attribute> {
    let index = attributes.iter().position(|attribute| attribute.path().is_ident(name))?;
    Some(attributes.remove(index))
}

/// Calls `read` with the name of each option of a mark. A mark may have no parentheses.
pub(crate) fn read_options(
    mark: &Attribute,
    mut read: impl FnMut(&str, ParseNestedMeta<'_>) -> syn::Result<()>,
) -> syn::Result<()> {
    if matches!(mark.meta, Meta::Path(_)) {
        return Ok(());
    }
    let mut known = Vec::new();
    mark.parse_nested_meta(|option| {
        let name = option.path.require_ident()?.to_string();
        // The second `allow` would silently replace the first.
        if known.contains(&name) {
            return Err(option.error(format!("`{name}` occurs twice: keep one")));
        }
        read(&name, option)?;
        known.push(name);
        Ok(())
    })
}

/// The doc comment among these attributes, without the blank after each `///`.
pub(crate) fn doc_of(attributes: &[Attribute]) -> String {
    let mut lines = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("doc")) {
        if let Meta::NameValue(doc) = &attribute.meta
            && let Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) = &doc.value
        {
            let line = line.value();
            lines.push(line.strip_prefix(' ').unwrap_or(&line).to_owned());
        }
    }
    lines.join("\n").trim().to_owned()
}

/// A version of the service.
pub(crate) fn version_of(number: &LitInt) -> syn::Result<u32> {
    match number.base10_parse()? {
        0 => Err(Error::new_spanned(number, "the first version is 1")),
        version => Ok(version),
    }
}

/// The name by which callers know a method, an argument or a gauge.
pub(crate) fn public_name(
    ident: &Ident,
    renamed: Option<&LitStr>,
    mistakes: &mut Mistakes,
) -> String {
    let own = syn::ext::IdentExt::unraw(ident).to_string();
    let name = renamed.map_or(own, LitStr::value);
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_plain || !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        let tokens = renamed.map_or(ident.to_token_stream(), ToTokens::to_token_stream);
        let text = "this name appears in URLs and metrics: begin it with a letter, and use only \
                    ASCII letters, digits and `_`";
        mistakes.add(tokens, text);
    }
    name
}

/// The last word of the path of a type, such as `Context` for `paxos_app::Context<'_>`.
pub(crate) fn last_word(of: &Type) -> Option<&Ident> {
    match without_groups(of) {
        Type::Path(path) => path.path.segments.last().map(|segment| &segment.ident),
        _ => None,
    }
}

/// A type that comes from a parameter of `macro_rules!` has invisible brackets around it.
pub(crate) fn without_groups(mut of: &Type) -> &Type {
    while let Type::Group(group) = of {
        of = &group.elem;
    }
    of
}

/// A type as people write it. The printed tokens have a blank between all words.
pub(crate) fn text_of(of: &Type) -> String {
    let text = of.to_token_stream().to_string();
    text.split_whitespace().collect::<String>().replace(',', ", ").replace(';', "; ")
}

/// An absolute path, for an error that should point at this place.
pub(crate) fn path_at(path: &Path, span: Span) -> TokenStream {
    let words = path.segments.iter().map(|word| Ident::new(&word.ident.to_string(), span));
    quote_spanned!(span=> #(::#words)*)
}
