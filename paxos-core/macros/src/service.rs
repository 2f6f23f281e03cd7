//! Emits the trait of the service: `StateMachine`, `KvService` or `SqlService`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Expr, Ident};

use crate::actor::Actor;
use crate::method::{Mark, Method, Parameter, Storage};
use crate::table;

/// The variables of the generated methods. An argument with the same name does not hide them.
struct Variables {
    /// `self`, or the transaction or the reader.
    state: TokenStream,
    context: Ident,
    caller: Ident,
    now: Ident,
    request: Ident,
}

/// The bodies of the generated methods. They have the same form in all three traits.
struct Bodies {
    apply: TokenStream,
    query: TokenStream,
    /// `None` if the default of the trait is right, which a store need not call.
    allows: Option<TokenStream>,
    gauges: TokenStream,
}

/// Unless the actor `is_valid`, the trait calls none of its methods.
pub(crate) fn emit(actor: &Actor, is_valid: bool) -> TokenStream {
    let Actor { support, of_type, options, hooks, .. } = actor;
    let variables = Variables::new(options.rules.storage);
    let bodies = if is_valid { Bodies::of(actor, &variables) } else { Bodies::never_run() };
    let (of_trait, methods) = match options.rules.storage {
        Storage::Memory => (quote!(#support::StateMachine), in_memory(actor, &variables, bodies)),
        Storage::Keys => {
            let types = [quote!(&mut ::paxos_kv::KvTransaction), quote!(&::paxos_kv::KvReader)];
            (quote!(::paxos_kv::KvService), in_store(actor, &variables, bodies, types))
        }
        Storage::Sqlite => {
            let types = [
                quote!(&::paxos_sqlite::SqlTransaction<'_>),
                quote!(&::paxos_sqlite::SqlReader<'_>),
            ];
            (quote!(::paxos_sqlite::SqlService), in_store(actor, &variables, bodies, types))
        }
    };
    let name = options.name.as_ref().map_or(quote!(""), ToTokens::to_token_stream);
    let version = options.rules.version;
    let encoding = if options.rules.is_compact { quote!(Compact) } else { quote!(SelfDescribing) };
    let table = table::emit(actor);
    let [command, query] = [Mark::Command, Mark::Query].map(|mark| actor.requests(mark));
    let [reply, answer] = [Mark::Command, Mark::Query].map(|mark| actor.response_type(mark));
    let request = &variables.request;
    let since = table::since_of(actor, Mark::Command, request);
    quote! {
        #[allow(unreachable_code, unreachable_patterns)]
        impl #of_trait for #of_type {
            const NAME: &'static str = #name;
            const VERSION: u32 = #version;
            const ENCODING: #support::Encoding = #support::Encoding::#encoding;
            const ACTOR: ::core::option::Option<&'static #support::ActorTable> =
                ::core::option::Option::Some(&#table);
            type Command = #command;
            type Reply = #reply;
            type Query = #query;
            type Answer = #answer;

            #[allow(unused_variables)]
            fn introduced_in(#request: &#command) -> u32 { #since }

            #methods
            #(#hooks)*
        }
    }
}

impl Variables {
    fn new(storage: Storage) -> Self {
        let [state, context, caller, now, request] =
            ["state", "context", "caller", "now", "request"]
                .map(|name| Ident::new(name, Span::mixed_site()));
        let state = if storage == Storage::Memory { quote!(self) } else { quote!(#state) };
        Variables { state, context, caller, now, request }
    }
}

impl Bodies {
    fn of(actor: &Actor, variables: &Variables) -> Self {
        let request = &variables.request;
        let [apply, query] = [Mark::Command, Mark::Query].map(|mark| {
            let arms = actor.methods_with(mark).map(|method| {
                let pattern = actor.variant_with_fields(method);
                let response = actor.response_with(method, &call(actor, method, variables));
                quote!(#pattern => #response,)
            });
            quote!(match #request { #(#arms)* })
        });
        let gauges = actor.gauges.iter().map(|gauge| {
            let value = call(actor, gauge, variables);
            let span = gauge.output.span();
            let support = actor.support_at(span);
            // With a variable, an error points at the type of the result, and not at the name.
            quote_spanned!(span=> { let value = #value; #support::GaugeValue::into_f64(value) })
        });
        let gauges = quote!(::std::vec![#(#gauges),*]);
        Bodies { apply, query, allows: access_rule(actor, variables), gauges }
    }

    fn never_run() -> Self {
        let body = quote!(::core::unreachable!());
        Bodies { apply: body.clone(), query: body.clone(), allows: None, gauges: body }
    }
}

fn call(actor: &Actor, method: &Method, variables: &Variables) -> TokenStream {
    let Variables { state, context, caller, now, .. } = variables;
    let values = method.parameters.iter().map(|parameter| match parameter {
        Parameter::State => quote!(#state),
        Parameter::Context => quote!(#context),
        Parameter::Caller => quote!(&#caller),
        Parameter::Time => quote!(&#now),
        Parameter::Argument(argument) => argument.ident.to_token_stream(),
    });
    let function = &method.function;
    let span = method.output.span();
    let call = quote_spanned!(span=> Self::#function(#(#values),*));
    if actor.options.rules.storage == Storage::Memory {
        return call;
    }
    let support = actor.support_at(span);
    quote_spanned!(span=> #support::StoreResult::into_output(#call)?)
}

/// The body of `allows`. The rules of the user see `caller`, and `key` or the arguments.
fn access_rule(actor: &Actor, variables: &Variables) -> Option<TokenStream> {
    let Variables { caller, request, .. } = variables;
    let support = &actor.support;
    let of_methods = actor.methods.iter().filter_map(|method| {
        let kind = if method.mark == Mark::Command { quote!(Command) } else { quote!(Query) };
        let pattern = actor.variant_with_fields(method);
        let rule = method.allow.as_ref()?;
        Some(quote!(#support::Access::#kind(#pattern) => #rule,))
    });
    let of_methods: Vec<_> = of_methods.collect();
    let of_topics = actor.topics.iter().enumerate().filter_map(|(index, topic)| {
        let rule = topic.allow.as_ref()?;
        Some(quote!(::core::option::Option::Some((#index, key)) => #rule,))
    });
    let of_topics: Vec<_> = of_topics.collect();
    let has_own_rules = !of_methods.is_empty() || !of_topics.is_empty();
    // Only the actor itself sends these, so its default for callers does not apply.
    let internal = actor.methods.iter().filter(|method| method.is_internal);
    let of_internal = internal.filter(|method| method.allow.is_none()).map(|method| {
        let pattern = actor.variant_with_fields(method);
        quote!(#support::Access::Command(#pattern) => true,)
    });
    let default = match &actor.options.allow {
        Some(rule) if !has_own_rules && is_true(rule) => return None,
        Some(rule) => quote!(#rule),
        None if actor.has_public_rules() => quote!(false),
        None => {
            return Some(quote!({
                let caller = &#caller;
                match #request {
                    #(#of_methods)*
                    #(#of_internal)*
                    _ => caller.user().is_none(),
                }
            }));
        }
    };
    let topics = actor.topics.iter().map(|topic| &topic.ident);
    Some(quote!({
        let caller = &#caller;
        match #request {
            #(#of_methods)*
            #(#of_internal)*
            // The node asks again for the topic of each event.
            #support::Access::Watch(#support::TopicFilter::Prefix(_)) => true,
            #support::Access::Watch(#support::TopicFilter::Exact(#request)) => {
                match #support::longest_prefix(&[#(Self::#topics.prefix()),*], #request) {
                    #(#of_topics)*
                    _ => #default,
                }
            }
            _ => #default,
        }
    }))
}

fn is_true(rule: &Expr) -> bool {
    rule.to_token_stream().to_string() == "true"
}

fn in_memory(actor: &Actor, variables: &Variables, bodies: Bodies) -> TokenStream {
    let support = &actor.support;
    let Variables { context, caller, now, request, .. } = variables;
    let Bodies { apply, query, allows, gauges } = bodies;
    let allows = allows.map(|allows| {
        quote! {
            #[allow(unused_variables)]
            fn allows(
                &self,
                #caller: #support::AccessContext<'_>,
                #request: #support::Access<'_, Self::Command, Self::Query>,
            ) -> bool {
                #allows
            }
        }
    });
    quote! {
        #[allow(unused_variables)]
        fn apply(
            &mut self,
            #context: &mut #support::Context<'_>,
            #request: Self::Command,
        ) -> Self::Reply {
            #support::roll_back_errors::<Self>(#context, |#context| {
                let #caller = #context.caller();
                let #now = #context.time;
                #apply
            })
        }

        fn query(&self, #request: Self::Query) -> Self::Answer {
            #support::StateMachine::query_at(self, #support::Time(0), #request)
        }

        fn query_at(&self, #now: #support::Time, #request: Self::Query) -> Self::Answer {
            let #caller =
                #support::AccessContext::new("", <Self as #support::StateMachine>::VERSION);
            #support::StateMachine::query_for(self, #caller, #now, #request)
        }

        #[allow(unused_variables)]
        fn query_for(
            &self,
            #caller: #support::AccessContext<'_>,
            #now: #support::Time,
            #request: Self::Query,
        ) -> Self::Answer {
            #query
        }

        fn read_gauges(&self) -> ::std::vec::Vec<f64> {
            #gauges
        }

        #allows
    }
}

/// The store itself rolls back a reply that is an `Err`.
fn in_store(
    actor: &Actor,
    variables: &Variables,
    bodies: Bodies,
    [transaction, reader]: [TokenStream; 2],
) -> TokenStream {
    let support = &actor.support;
    let Variables { state, context, caller, now, request } = variables;
    let Bodies { apply, query, allows, gauges } = bodies;
    let result = quote!(::core::result::Result);
    let refusal = quote!(#support::ServiceRefusal);
    let allows = allows.map(|allows| {
        quote! {
            #[allow(unused_variables)]
            fn allows(
                reader: #reader,
                #caller: #support::AccessContext<'_>,
                #request: #support::Access<'_, Self::Command, Self::Query>,
            ) -> #result<bool, #refusal> {
                #result::Ok(#allows)
            }
        }
    });
    let adds_data = actor.methods_with(Mark::Command).map(|method| {
        let pattern = actor.variant_with_fields(method);
        let adds_data = method.adds_data;
        quote!(#pattern => #adds_data,)
    });
    quote! {
        #[allow(unused_variables)]
        fn apply(
            #state: #transaction,
            #context: &mut #support::Context<'_>,
            #request: Self::Command,
        ) -> #result<Self::Reply, #refusal> {
            let #caller = #context.caller();
            let #now = #context.time;
            #result::Ok(#apply)
        }

        #[allow(unused_variables)]
        fn query(
            #state: #reader,
            #context: &#support::QueryContext,
            #request: Self::Query,
        ) -> #result<Self::Answer, #refusal> {
            let #caller = #context.caller();
            let #now = #context.now;
            #result::Ok(#query)
        }

        #[allow(unused_variables)]
        fn adds_data(#request: &Self::Command) -> bool {
            match #request { #(#adds_data)* _ => true }
        }

        #[allow(unused_variables)]
        fn read_gauges(#state: #reader) -> #result<::std::vec::Vec<f64>, #refusal> {
            #result::Ok(#gauges)
        }

        #allows
    }
}
