//! What an endpoint of the HTTP API is: its definition, and the route that actix-web gets for it. All of them are in
//! [`crate::api`].
//!
//! A handler is an async function. Its parameters and its result say what the request and the answer carry, so the
//! documentation, which is made from them, cannot differ from the code:
//!
//! ```text
//! async fn stop(request: Authorized) -> Answer<DeploymentView>
//! async fn add(request: Authorized, deployment: AddDeployment) -> Answer<DeploymentView>      JSON in the body
//! async fn check(request: Authorized, query: Query<CheckQuery>) -> Answer<CheckView>          ?replica_set=…
//! ```
//!
//! The function that makes a row decides about the audit log. [`post`], [`delete`] and [`download`] are audited, and take only
//! an input that describes itself. Each of the others has its [`Exemption`].

use std::any::type_name;
use std::future::Future;
use std::rc::Rc;

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse, Responder, Route, web};
use futures::future::LocalBoxFuture;
use headwater_api::audit::describe::{Describe, Present};
use headwater_model::DeploymentName;
use headwater_model::audit::AuditDetails;
use headwater_protocol::error::RequestError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::{self, Authorized};
use crate::audit::Exemption;
use crate::error::ApiError;
use crate::permissions::Permission;
use crate::{audit, body};

/// What a handler returns.
pub(crate) type Answer<T> = Result<T, ApiError>;

/// One method of one path.
pub(crate) struct Endpoint {
    pub(crate) method: Method,
    /// The path, with its parameters in braces.
    pub(crate) path: &'static str,
    /// The permission that a key needs; `None` where no key is needed.
    pub(crate) permission: Option<Permission>,
    /// The action, as the command line names it, for the audit log and the log of refused requests.
    pub(crate) action: &'static str,
    /// Why the audit log gets no entry for its requests; `None` if it gets one for each.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) exemption: Option<Exemption>,
    /// The description in the documentation.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) summary: &'static str,
    /// What the request carries beside its path.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) input: Content,
    /// What the answer carries.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) output: Content,
    make_route: Box<dyn Fn() -> Route>,
}

/// What a request or an answer carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Nothing,
    /// JSON of the Rust type with this name.
    Json(&'static str),
    /// Query parameters: the fields of the Rust type with this name.
    Query(&'static str),
    /// Bytes of this media type.
    Bytes(&'static str),
}

/// Whether the requests to an endpoint are audited.
enum Auditing<In> {
    /// They are, and this function adds their input to the entry.
    Described(fn(&Authorized, &In)),
    Exempt(Exemption),
}

impl<In: Describe> Auditing<In> {
    fn described() -> Self {
        Auditing::Described(|request, input| request.describe_in_audit(input))
    }
}

impl Endpoint {
    /// An endpoint for keys that have `permission`.
    fn new<In: Input, Out: Output>(
        (method, auditing): (Method, Auditing<In>),
        path: &'static str,
        permission: Permission,
        action: &'static str,
        summary: &'static str,
        handler: impl Handler<In, Out>,
    ) -> Self {
        let (describe, exemption) = match auditing {
            Auditing::Described(describe) => (Some(describe), None),
            Auditing::Exempt(exemption) => (None, Some(exemption)),
        };

        let read: Read = Rc::new(move |request, payload| {
            Box::pin(async move {
                let input = In::read(&request, payload).await?;
                if let Some(describe) = describe {
                    describe(&request, &input);
                }
                let respond: Respond = Box::new(move |entry| {
                    Box::pin(async move { Ok(handler.run(request, input).await?.into_response(entry)) })
                });
                Ok(respond)
            })
        });

        Endpoint {
            method,
            path,
            permission: Some(permission),
            action,
            exemption,
            summary,
            input: In::content(),
            output: Out::content(),
            make_route: route_factory(permission, action, exemption.is_none(), read),
        }
    }

    /// An endpoint that needs no key. Its answers must not contain any data of the backup.
    pub(crate) fn without_key<F, Fut, R>(
        path: &'static str,
        media_type: &'static str,
        summary: &'static str,
        handler: F,
    ) -> Self
    where
        F: Fn(HttpRequest) -> Fut + Copy + 'static,
        Fut: Future<Output = R> + 'static,
        R: Responder + 'static,
    {
        Endpoint {
            method: Method::GET,
            path,
            permission: None,
            action: "",
            exemption: Some(Exemption::Public),
            summary,
            input: Content::Nothing,
            output: Content::Bytes(media_type),
            make_route: Box::new(move || web::to(handler)),
        }
    }

    /// An endpoint that needs no key, and answers with JSON. Its handler reads `input` itself, and sees to the audit log.
    pub(crate) fn keyless_json<Fut, Out>(
        method: Method,
        path: &'static str,
        action: &'static str,
        summary: &'static str,
        (input, exemption): (Content, Option<Exemption>),
        handler: fn(HttpRequest, web::Payload) -> Fut,
    ) -> Self
    where
        Fut: Future<Output = Answer<Out>> + 'static,
        Out: Serialize + 'static,
    {
        let respond = move |http, payload| async move { handler(http, payload).await.map(web::Json) };
        Endpoint {
            method,
            path,
            permission: None,
            action,
            exemption,
            summary,
            input,
            output: Content::Json(type_name::<Out>()),
            make_route: Box::new(move || web::to(respond)),
        }
    }

    /// The route that calls the handler.
    pub(crate) fn route(&self) -> Route {
        (self.make_route)().method(self.method.clone())
    }
}

/// Reads the input of a request. Neither this type nor the next names the input or the output. Otherwise [`route_factory`] and the
/// generic code of actix-web would be compiled once for each endpoint.
type Read = Rc<dyn Fn(Authorized, web::Payload) -> LocalBoxFuture<'static, Answer<Respond>>>;

/// Calls the handler with the input that was read.
type Respond = Box<dyn FnOnce(&mut Option<audit::Entry>) -> LocalBoxFuture<'_, Answer<HttpResponse>>>;

/// Creates routes that check the key and write the audit log around a handler. The input is read first, so that the entry of an
/// interrupted action has its details too.
fn route_factory(permission: Permission, action: &'static str, is_audited: bool, read: Read) -> Box<dyn Fn() -> Route> {
    Box::new(move || {
        let read = read.clone();
        web::to(move |http, payload| {
            let read = read.clone();
            async move {
                let request = access::authorize(http, permission, action)?;
                let respond = read(request.clone(), payload).await;
                let mut entry = if is_audited {
                    Some(audit::begin(request, permission, action).await?)
                } else {
                    None
                };

                let answer = match respond {
                    Ok(respond) => respond(&mut entry).await,
                    Err(error) => Err(error),
                };
                if let Some(entry) = entry {
                    entry.end(answer.as_ref().err()).await;
                }
                answer
            }
        })
    })
}

/// Defines the functions that make a row in a table of endpoints. Each takes the path, the permission that a key needs, the
/// action for the audit log, a summary, and the handler.
macro_rules! rows {
    ($($(#[$doc:meta])* fn $name:ident<In: Input $(+ $bound:ident)?>() { $method:ident, $auditing:expr })*) => {$(
        $(#[$doc])*
        pub(crate) fn $name<In: Input $(+ $bound)?, Out: Output>(
            path: &'static str,
            permission: Permission,
            action: &'static str,
            summary: &'static str,
            handler: impl Handler<In, Out>,
        ) -> Endpoint {
            Endpoint::new((Method::$method, $auditing), path, permission, action, summary, handler)
        }
    )*};
}

rows! {
    /// A change, or a read of documents.
    fn post<In: Input + Describe>() { POST, Auditing::described() }
    /// A removal.
    fn delete<In: Input + Describe>() { DELETE, Auditing::described() }
    /// A read of documents without a body.
    fn download<In: Input + Describe>() { GET, Auditing::described() }
    /// A read of the service's state.
    fn get<In: Input>() { GET, Auditing::Exempt(Exemption::ShowsState) }
    /// A plan, or a list of names.
    fn preview<In: Input>() { POST, Auditing::Exempt(Exemption::ShowsNames) }
    /// A call of an agent.
    fn upload<In: Input>() { POST, Auditing::Exempt(Exemption::Upload) }
}

/// An async function that answers a request. `In` is [`NoInput`], or [`With`] what is read from the request.
pub(crate) trait Handler<In, Out>: Copy + 'static {
    fn run(self, request: Authorized, input: In) -> impl Future<Output = Answer<Out>>;
}

/// Marks handlers that need nothing but the path of the request.
pub(crate) struct NoInput;

impl<F, Fut, Out> Handler<NoInput, Out> for F
where
    F: Fn(Authorized) -> Fut + Copy + 'static,
    Fut: Future<Output = Answer<Out>>,
{
    async fn run(self, request: Authorized, _: NoInput) -> Answer<Out> {
        self(request).await
    }
}

/// The one thing that a handler reads from its request.
pub(crate) struct With<In>(In);

impl<F, Fut, In, Out> Handler<With<In>, Out> for F
where
    F: Fn(Authorized, In) -> Fut + Copy + 'static,
    Fut: Future<Output = Answer<Out>>,
{
    async fn run(self, request: Authorized, With(input): With<In>) -> Answer<Out> {
        self(request, input).await
    }
}

/// What is read from a request before its handler runs.
pub(crate) trait Input: Sized + 'static {
    fn content() -> Content;

    async fn read(request: &Authorized, payload: web::Payload) -> Result<Self, ApiError>;
}

impl Input for NoInput {
    fn content() -> Content {
        Content::Nothing
    }

    async fn read(_: &Authorized, _: web::Payload) -> Result<Self, ApiError> {
        Ok(NoInput)
    }
}

impl Describe for NoInput {
    /// The path is the whole request, and every entry has it.
    fn describe(&self, _: Present<'_>) -> AuditDetails {
        AuditDetails::default()
    }
}

impl<In: Input> Input for With<In> {
    fn content() -> Content {
        In::content()
    }

    async fn read(request: &Authorized, payload: web::Payload) -> Result<Self, ApiError> {
        In::read(request, payload).await.map(With)
    }
}

impl<In: Describe> Describe for With<In> {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        self.0.describe(present)
    }

    fn deployment(&self) -> Option<&DeploymentName> {
        self.0.deployment()
    }
}

impl<T: DeserializeOwned + 'static> Input for T {
    fn content() -> Content {
        Content::Json(type_name::<T>())
    }

    async fn read(request: &Authorized, payload: web::Payload) -> Result<Self, ApiError> {
        body::json(&request.http, payload).await
    }
}

impl Input for body::FrameBody {
    fn content() -> Content {
        Content::Bytes("application/octet-stream")
    }

    async fn read(request: &Authorized, payload: web::Payload) -> Result<Self, ApiError> {
        body::frame(&request.http, payload).await
    }
}

/// Parameters in the query of the URL.
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned + 'static> Input for Query<T> {
    fn content() -> Content {
        Content::Query(type_name::<T>())
    }

    async fn read(request: &Authorized, _: web::Payload) -> Result<Self, ApiError> {
        let query = web::Query::<T>::from_query(request.http.query_string());
        let query = query.map_err(RequestError::invalid)?;
        Ok(Query(query.into_inner()))
    }
}

impl<T: Describe> Describe for Query<T> {
    fn describe(&self, present: Present<'_>) -> AuditDetails {
        self.0.describe(present)
    }
}

/// What a handler answers with.
pub(crate) trait Output: 'static {
    fn content() -> Content;

    /// An answer that is streamed takes the audit entry, since its outcome is not known yet.
    fn into_response(self, entry: &mut Option<audit::Entry>) -> HttpResponse;
}

impl<T: Serialize + 'static> Output for T {
    fn content() -> Content {
        Content::Json(type_name::<T>())
    }

    fn into_response(self, _: &mut Option<audit::Entry>) -> HttpResponse {
        HttpResponse::Ok().json(self)
    }
}
