//! The attributes `#[actor]` and `#[data]`.
//!
//! A macro cannot know through which crate it was imported, and a user depends on only one. So
//! `paxos-core`, `paxos-actors` and `paxos-app` each export a pair that emits their own path.
//!
//! | file | job |
//! |---|---|
//! | `actor.rs`, `method.rs`, `route.rs` | read and check what the user has written |
//! | `messages.rs` | emits the four enums, and a message for each method |
//! | `service.rs` | emits the trait of the service |
//! | `table.rs` | emits the table from which the libraries derive HTTP, subcommands and metrics |
//! | `data.rs` | is all of `#[data]` |

mod actor;
mod data;
mod marks;
mod messages;
mod method;
mod route;
mod service;
mod table;

use proc_macro::TokenStream;
use quote::quote;
use syn::{ItemImpl, Path, parse_macro_input, parse_quote};

use crate::actor::Actor;
use crate::marks::Mistakes;

/// Makes a replicated service of the marked methods of an `impl`.
///
/// Its messages are no messages of actix, and it cannot use a store. The documentation of
/// `paxos_app::actor` has all marks and options.
#[proc_macro_attribute]
pub fn actor_of_core(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_actor(&parse_quote!(::paxos_core::macro_support), false, options, item)
}

/// Makes a replicated service of the marked methods of an `impl`.
///
/// The documentation of `paxos_app::actor` has all marks and options.
#[proc_macro_attribute]
pub fn actor_of_actors(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_actor(&parse_quote!(::paxos_actors::macro_support), true, options, item)
}

#[allow(missing_docs, reason = "`paxos-app` documents it, where its examples can compile")]
#[proc_macro_attribute]
pub fn actor_of_app(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_actor(&parse_quote!(::paxos_app::macro_support), true, options, item)
}

/// Derives all that a state, an argument, a result or an error of an actor needs.
///
/// The documentation of `paxos_app::data` has the details.
#[proc_macro_attribute]
pub fn data_of_core(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_data(&parse_quote!(::paxos_core::macro_support), options, item)
}

/// Derives all that a state, an argument, a result or an error of an actor needs.
///
/// The documentation of `paxos_app::data` has the details.
#[proc_macro_attribute]
pub fn data_of_actors(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_data(&parse_quote!(::paxos_actors::macro_support), options, item)
}

#[allow(missing_docs, reason = "`paxos-app` documents it, where its examples can compile")]
#[proc_macro_attribute]
pub fn data_of_app(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_data(&parse_quote!(::paxos_app::macro_support), options, item)
}

/// After a mistake, this still emits every item that other code may name. Otherwise the compiler
/// would bury the cause under errors about missing items.
fn expand_actor(
    support: &Path,
    has_actix: bool,
    options: TokenStream,
    item: TokenStream,
) -> TokenStream {
    let Ok(mut block) = syn::parse::<ItemImpl>(item.clone()) else {
        let item = proc_macro2::TokenStream::from(item);
        let text = "write `#[actor]` on the `impl` with the methods, and `#[data]` on the type";
        return quote!(::core::compile_error!(#text); #item).into();
    };
    let mut mistakes = Mistakes::default();
    let actor = Actor::take_from(&mut block, options.into(), support, &mut mistakes);
    let generated = actor.map(|actor| {
        let messages = messages::emit(&actor, has_actix);
        let service = service::emit(&actor, mistakes.is_empty());
        quote!(#messages #service)
    });
    quote!(#mistakes #block #generated).into()
}

fn expand_data(support: &Path, options: TokenStream, item: TokenStream) -> TokenStream {
    data::emit(support, &options.into(), parse_macro_input!(item)).into()
}
