//! `#[data]`: the derives of a type, and the HTTP statuses of an error.

use std::collections::BTreeSet;

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::{Attribute, Data, DeriveInput, Error, LitInt, Path, Token};

use crate::marks::{self, Mistakes};

/// Clients give all other statuses a meaning of their own, such as "try another node".
const STATUSES: [u16; 5] = [400, 403, 404, 409, 410];

const DEFAULT_STATUS: u16 = 409;

pub(crate) fn emit(support: &Path, options: &TokenStream, mut item: DeriveInput) -> TokenStream {
    let mut mistakes = Mistakes::default();
    if !options.is_empty() {
        mistakes.add(options, "`#[data]` has no options");
    }
    let statuses = take_statuses(support, &mut item, &mut mistakes);
    let checks = check_fields(support, &item);
    let own = derived_by(&item.attrs);
    let derives = [
        ("Clone", quote!(::core::clone::Clone)),
        ("Debug", quote!(::core::fmt::Debug)),
        ("PartialEq", quote!(::core::cmp::PartialEq)),
        ("Serialize", quote!(#support::serde::Serialize)),
        ("Deserialize", quote!(#support::serde::Deserialize)),
        ("JsonSchema", quote!(#support::schemars::JsonSchema)),
    ];
    let derives = derives.iter().filter(|(name, _)| !own.contains(*name)).map(|(_, path)| path);
    let serde = format!("{}::serde", support.to_token_stream());
    let schemars = format!("{}::schemars", support.to_token_stream());
    // A derive must precede the attributes that it reads.
    let own_derives: Vec<_> =
        item.attrs.extract_if(.., |attribute| attribute.path().is_ident("derive")).collect();
    quote! {
        #mistakes
        #checks
        #[derive(#(#derives),*)]
        #(#own_derives)*
        #[serde(crate = #serde)]
        #[schemars(crate = #schemars)]
        #item
        #statuses
    }
}

/// Names `#[data]` before each derive reports its trait. An attribute such as `#[serde(with)]` may
/// free a field from those traits, so only plain fields are checked.
fn check_fields(support: &Path, item: &DeriveInput) -> Option<TokenStream> {
    let is_plain = |attributes: &[Attribute]| {
        let is_neutral = |path: &Path| path.is_ident("doc") || path.is_ident("derive");
        attributes.iter().all(|attribute| is_neutral(attribute.path()))
    };
    let fields: Vec<_> = match &item.data {
        _ if !item.generics.params.is_empty() || !is_plain(&item.attrs) => return None,
        Data::Struct(data) => data.fields.iter().collect(),
        Data::Enum(data) => {
            let variants = data.variants.iter().filter(|variant| is_plain(&variant.attrs));
            variants.flat_map(|variant| &variant.fields).collect()
        }
        Data::Union(_) => return None,
    };
    let types = fields.into_iter().filter(|field| is_plain(&field.attrs)).map(|field| &field.ty);
    // `Self` has no meaning outside of the item.
    let types = types.filter(|of_type| !of_type.to_token_stream().to_string().contains("Self"));
    let checks = types.map(|of_type| {
        let support = marks::path_at(support, of_type.span());
        quote_spanned!(of_type.span()=> #support::require_data::<#of_type>();)
    });
    Some(quote!(const _: () = { #(#checks)* };))
}

/// The traits that the user derives too.
fn derived_by(attributes: &[Attribute]) -> BTreeSet<String> {
    let derives = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let parse = |derive: &Attribute| {
        derive.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated).unwrap_or_default()
    };
    let last_word = |path: Path| Some(path.segments.last()?.ident.to_string());
    derives.flat_map(parse).filter_map(last_word).collect()
}

/// Removes each `#[status]`, and implements `ErrorStatus` if there was one.
fn take_statuses(
    support: &Path,
    item: &mut DeriveInput,
    mistakes: &mut Mistakes,
) -> Option<TokenStream> {
    let mut take = |attributes: &mut Vec<Attribute>| {
        marks::take(attributes, "status").and_then(|mark| mistakes.ok(status_in(&mark)))
    };
    let default = take(&mut item.attrs).unwrap_or(DEFAULT_STATUS);
    let mut statuses = BTreeSet::new();
    let mut arms = Vec::new();
    if let Data::Enum(data) = &mut item.data {
        for variant in &mut data.variants {
            let status = take(&mut variant.attrs).unwrap_or(default);
            let ident = &variant.ident;
            statuses.insert(status);
            arms.push(quote!(Self::#ident { .. } => #status,));
        }
    } else {
        statuses.insert(default);
        arms.push(quote!(_ => #default,));
    }
    let ident = &item.ident;
    let (parameters, arguments, bounds) = item.generics.split_for_impl();
    statuses.iter().any(|status| *status != DEFAULT_STATUS).then(|| {
        quote! {
            impl #parameters #support::ErrorStatus for #ident #arguments #bounds {
                const STATUSES: &'static [u16] = &[#(#statuses),*];

                fn status(&self) -> u16 {
                    match self { #(#arms)* }
                }
            }
        }
    })
}

fn status_in(mark: &Attribute) -> syn::Result<u16> {
    let number: LitInt = mark.parse_args()?;
    let text = "clients give this status a meaning of their own: write 400, 403, 404, 409 or 410";
    let status = number.base10_parse().ok().filter(|status| STATUSES.contains(status));
    status.ok_or_else(|| Error::new_spanned(number, text))
}
