//! Emits the `ActorTable` of an actor.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::Ident;
use syn::spanned::Spanned;

use crate::actor::Actor;
use crate::marks;
use crate::method::{Argument, Mark, Method};

pub(crate) fn emit(actor: &Actor) -> TokenStream {
    let Actor { support, options, .. } = actor;
    let may_be_compact = options.was_compact;
    let methods = actor.methods.iter().map(|method| entry(actor, method));
    let removed = options.removed.iter().map(Ident::to_string);
    let topics = actor.topics.iter().enumerate().map(|(index, topic)| {
        let ident = &topic.ident;
        let earlier = actor.topics[..index].iter().map(|topic| &topic.ident);
        let support = actor.support_at(ident.span());
        // Only one rule and one type can apply to an event.
        quote_spanned!(ident.span()=> {
            #(::core::assert!(
                !#support::is_same_text(Self::#ident.prefix(), Self::#earlier.prefix()),
                "another topic has this prefix: give each its own"
            );)*
            #support::ActorTopic::of(&Self::#ident)
        })
    });
    let outboxes = actor.outboxes.iter().enumerate().map(|(index, ident)| {
        let earlier = &actor.outboxes[..index];
        let support = actor.support_at(ident.span());
        // One handler would get the effects of the other.
        quote_spanned!(ident.span()=> {
            #(::core::assert!(
                !#support::is_same_text(Self::#ident.name(), Self::#earlier.name()),
                "another outbox has this name: give each its own"
            );)*
            Self::#ident.name()
        })
    });
    let gauges = actor
        .gauges
        .iter()
        .map(|Method { name, doc, .. }| quote!(#support::ActorGauge { name: #name, doc: #doc }));
    let value = Ident::new("value", Span::mixed_site());
    let errors = [Mark::Command, Mark::Query].map(|mark| errors_of(actor, mark, &value));
    let queries = actor.requests(Mark::Query);
    let query_since = since_of(actor, Mark::Query, &value);
    quote! {{
        // These traits answer for the types that the inherent items do not cover.
        #[allow(unused_imports)]
        use #support::{PlainStatus as _, PlainText as _, PlainType as _};

        #[allow(unused_variables)]
        #support::ActorTable {
            program_version: ::core::option_env!("CARGO_PKG_VERSION"),
            was_compact: #may_be_compact,
            methods: &[#(#methods),*],
            removed: &[#(#removed),*],
            topics: const { &[#(#topics),*] },
            outboxes: const { &[#(#outboxes),*] },
            gauges: &[#(#gauges),*],
            error_in: |#value| {
                #(#errors)*
                ::core::option::Option::None
            },
            query_since: |#value| {
                #value.downcast_ref::<#queries>().map_or(1, |#value| #query_since)
            },
        }
    }}
}

/// The first version that has the command or query behind the reference `request`.
pub(crate) fn since_of(actor: &Actor, mark: Mark, request: &Ident) -> TokenStream {
    let mut arms = Vec::new();
    for method in actor.methods_with(mark) {
        let pattern = actor.variant_with_fields(method);
        let mut new_arguments: Vec<_> = method
            .arguments()
            .filter_map(|argument| Some((argument.since?.max(method.since), &argument.ident)))
            .collect();
        new_arguments.sort_by_key(|(since, _)| *since);
        for (since, ident) in new_arguments.iter().rev() {
            arms.push(quote!(#pattern if #ident.is_some() => #since,));
        }
        let since = method.since;
        if since > 1 {
            arms.push(quote!(#pattern => #since,));
        }
    }
    if arms.is_empty() { quote!(1) } else { quote!(match #request { #(#arms)* _ => 1 }) }
}

fn entry(actor: &Actor, method: &Method) -> TokenStream {
    let support = &actor.support;
    let Method { name, doc, since, is_internal, adds_data, .. } = method;
    let kind = if method.mark == Mark::Command { quote!(Command) } else { quote!(Query) };
    let tag = method.tag();
    let result_tag = method.result_tag();
    let result_tag = option(actor.plain_reply(method.mark).is_none().then(|| quote!(#result_tag)));
    let has_braces = actor.has_braces(method);
    let route = option(method.route.as_ref().map(|route| {
        let verb = &route.verb;
        let path = &route.path;
        quote!((#verb, #path))
    }));
    let arguments = method.arguments().map(|Argument { name, doc, of_type, .. }| {
        let type_name = marks::text_of(of_type);
        let at_type = actor.support_at(of_type.span());
        let schema = quote_spanned!(of_type.span()=> #at_type::schema_of::<#of_type>);
        quote!(#support::MethodArgument {
            name: #name,
            doc: #doc,
            type_name: #type_name,
            is_optional: #support::TypeProbe::<#of_type>::IS_OPTION,
            schema: #schema,
        })
    });
    let output = actor.output_of(method);
    let at_output = actor.support_at(method.output.span());
    let probe = quote_spanned!(method.output.span()=> #at_output::TypeProbe::<#output>);
    let result = quote_spanned!(method.output.span()=> #probe::RESULT_SCHEMA);
    let error = quote_spanned!(method.output.span()=> #probe::ERROR_SCHEMA);
    quote!(#support::ActorMethod {
        name: #name,
        kind: #support::MethodKind::#kind,
        doc: #doc,
        since: #since,
        is_internal: #is_internal,
        adds_data: #adds_data,
        tag: #tag,
        result_tag: #result_tag,
        has_braces: #has_braces,
        route: #route,
        arguments: &[#(#arguments),*],
        result: #result,
        error: #error,
        statuses: || #probe::ERROR_TYPE.statuses(),
    })
}

/// Returns the `Err` in `value`, if that is a reply or an answer of this actor.
fn errors_of(actor: &Actor, mark: Mark, value: &Ident) -> TokenStream {
    let support = &actor.support;
    let responses = actor.response_type(mark);
    let count = if actor.plain_reply(mark).is_some() { 1 } else { usize::MAX };
    let arms = actor.methods_with(mark).take(count).map(|method| {
        let pattern = actor.response_with(method, &quote!(#value));
        let output = actor.output_of(method);
        quote! {
            #pattern => {
                let error = #support::TypeProbe::<#output>::error_in(#value)?;
                let probe = #support::TypeProbe::<#output>::ERROR_TYPE;
                ::core::option::Option::Some(#support::MethodError {
                    status: probe.status_of(error),
                    text: probe.text_of(error),
                })
            }
        }
    });
    quote! {
        if let ::core::option::Option::Some(#value) = #value.downcast_ref::<#responses>() {
            return match #value { #(#arms)* _ => ::core::option::Option::None };
        }
    }
}

fn option(value: Option<TokenStream>) -> TokenStream {
    match value {
        Some(value) => quote!(::core::option::Option::Some(#value)),
        None => quote!(::core::option::Option::None),
    }
}
