//! Emits the four enums of an actor, and a message for each method.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::Ident;
use syn::spanned::Spanned;

use crate::actor::Actor;
use crate::method::{Argument, Mark, Method};

pub(crate) fn emit(actor: &Actor, has_actix: bool) -> TokenStream {
    let checks = actor.methods.iter().map(|method| check_types(actor, method));
    let enums = [Mark::Command, Mark::Query].map(|mark| enums(actor, mark));
    let messages = actor.methods.iter().map(|method| message(actor, method, has_actix));
    let exports = actor.methods.iter().map(|method| {
        let hidden = hidden_name(actor, method);
        let variant = &method.variant;
        quote!(#[doc(inline)] pub use super::#hidden as #variant;)
    });
    let calls = &actor.options.calls;
    let doc = format!("One message for each method of `{}`.", actor.ident);
    quote! {
        const _: () = { #(#checks)* };
        #(#enums)*
        #(#messages)*
        #[doc = #doc]
        #[allow(unused_imports)]
        pub mod #calls { #(#exports)* }
    }
}

/// Names `#[data]` before serde reports each missing trait.
fn check_types(actor: &Actor, method: &Method) -> TokenStream {
    let arguments = method.arguments().map(|argument| argument.of_type.to_token_stream());
    let checks = arguments.chain([actor.output_of(method)]).map(|of_type| {
        let support = actor.support_at(of_type.span());
        quote_spanned!(of_type.span()=> #support::require_data::<#of_type>();)
    });
    quote!(#(#checks)*)
}

fn enums(actor: &Actor, mark: Mark) -> TokenStream {
    let support = &actor.support;
    let serde = format!("{}::serde", support.to_token_stream());
    let derives = quote! {
        #[derive(Clone, Debug, PartialEq, #support::serde::Serialize, #support::serde::Deserialize)]
        #[serde(crate = #serde)]
        #[allow(missing_docs, private_interfaces, clippy::large_enum_variant)]
    };
    let request_variants = actor.methods_with(mark).map(|method| {
        let Method { variant, .. } = method;
        let tag = method.tag();
        let fields = method.arguments().map(variant_field);
        let fields = actor.has_braces(method).then(|| quote!({ #(#fields),* }));
        quote!(#[serde(rename = #tag)] #variant #fields)
    });
    let response_variants = actor.methods_with(mark).map(|method| {
        let variant = method.result_variant();
        let tag = method.result_tag();
        let output = actor.output_of(method);
        quote!(#[serde(rename = #tag)] #variant(#output))
    });
    let kind = if mark == Mark::Command { "commands" } else { "queries" };
    let requests = actor.requests(mark);
    let requests_doc = format!("All {kind} of `{}`. Each message converts into it.", actor.ident);
    let responses = actor.responses(mark);
    let responses_doc = format!("The results of the {kind} of `{}`.", actor.ident);
    let responses = actor.plain_reply(mark).is_none().then(
        || quote!(#[doc = #responses_doc] #derives pub enum #responses { #(#response_variants),* }),
    );
    quote! {
        #[doc = #requests_doc] #derives pub enum #requests { #(#request_variants),* }
        #responses
    }
}

fn variant_field(Argument { ident, name, of_type, since, .. }: &Argument) -> TokenStream {
    // While a new argument is absent, the bytes are those that an older program writes.
    let if_new = since.map(|_| quote!(#[serde(default, skip_serializing_if = "Option::is_none")]));
    quote!(#[serde(rename = #name)] #if_new #ident: #of_type)
}

/// The messages are defined beside the `impl`, where the types of their fields mean what they mean
/// to the user. Within `calls`, the message of a method `booking` would hide a type `Booking`.
fn hidden_name(actor: &Actor, method: &Method) -> Ident {
    format_ident!("__{}{}", actor.ident, method.variant, span = Span::call_site())
}

fn message(actor: &Actor, method: &Method, has_actix: bool) -> TokenStream {
    let support = &actor.support;
    let message = hidden_name(actor, method);
    let names: Vec<_> = method.arguments().map(|argument| &argument.ident).collect();
    let fields = method
        .arguments()
        .map(|Argument { ident, of_type, doc, .. }| quote!(#[doc = #doc] pub #ident: #of_type));
    // `calls::Reset {}` also builds a unit struct.
    let fields = if names.is_empty() { quote!(;) } else { quote!({ #(#fields),* }) };
    let doc = &method.doc;
    let requests = actor.requests(method.mark);
    let request = actor.variant_with_fields(method);
    let service = actor.service_type();
    let output = actor.output_of(method);
    let kind = if method.mark == Mark::Command { quote!(Command) } else { quote!(Query) };
    let response = actor.response_with(method, &quote!(output));
    // A public message cannot name a private result type in `type Result`, but a bound can.
    let for_actix = has_actix.then(|| {
        quote! {
            impl<__Output: 'static> #support::actix::Message for #message
            where
                Self: #support::ActorMessage<#service, Output = __Output>,
            {
                type Result = ::core::result::Result<__Output, #support::ClientError>;
            }
        }
    });
    let name = &method.name;
    let for_schedules = (method.mark == Mark::Command).then(|| {
        quote! {
            impl #support::CommandMessage for #message {
                type Command = #requests;

                #[inline]
                fn name(&self) -> &'static str {
                    #name
                }

                #[inline]
                fn into_command(self) -> #requests {
                    self.into()
                }
            }
        }
    });
    quote! {
        #[doc = #doc]
        #[doc(hidden)]
        #[derive(Clone, PartialEq)]
        #[allow(dead_code, private_interfaces, clippy::empty_docs)]
        pub struct #message #fields

        impl ::core::fmt::Debug for #message {
            #[inline]
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                ::core::fmt::Debug::fmt(&#requests::from(::core::clone::Clone::clone(self)), f)
            }
        }

        impl ::core::convert::From<#message> for #requests {
            #[inline]
            fn from(#message { #(#names),* }: #message) -> Self {
                #request
            }
        }

        impl #support::ActorMessage<#service> for #message {
            type Output = #output;

            #[inline]
            fn into_request(self) -> #support::ActorRequest<#service> {
                #support::ActorRequest::#kind(self.into())
            }

            #[inline]
            fn output_in(
                response: #support::ActorResponse<#service>,
            ) -> ::core::option::Option<Self::Output> {
                #[allow(unreachable_patterns)]
                match response {
                    #support::ActorResponse::#kind(#response) => {
                        ::core::option::Option::Some(output)
                    }
                    _ => ::core::option::Option::None,
                }
            }
        }

        #for_schedules
        #for_actix
    }
}
