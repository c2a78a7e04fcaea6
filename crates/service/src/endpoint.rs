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

use std::any::type_name;
use std::future::Future;
use std::rc::Rc;

use actix_web::http::Method;
use actix_web::{HttpRequest, HttpResponse, Responder, Route, web};
use futures::future::LocalBoxFuture;
use headwater_protocol::error::RequestError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::{self, Authorized};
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
    /// Whether the audit log gets an entry for each request.
    pub(crate) is_audited: bool,
    /// The description in the documentation.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) summary: &'static str,
    /// What the request carries beside its path.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) input: Content,
    /// What the answer carries.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests read it"))]
    pub(crate) output: Content,
    /// Creates the route; the parameter is `is_audited`.
    make_route: Box<dyn Fn(bool) -> Route>,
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

impl Endpoint {
    /// An endpoint for keys that have `permission`. The audit log gets an entry for every change, and for every request by which
    /// data leaves the backup.
    pub(crate) fn new<In, Out: Output>(
        method: Method,
        path: &'static str,
        permission: Permission,
        action: &'static str,
        summary: &'static str,
        handler: impl Handler<In, Out>,
    ) -> Self {
        let respond: Respond = Rc::new(move |request, payload, entry| {
            Box::pin(async move { Ok(handler.run(request, payload).await?.into_response(entry)) })
        });

        Endpoint {
            is_audited: match permission {
                Permission::View | Permission::Ingest => false,
                Permission::Operate | Permission::Administer => method != Method::GET,
                Permission::Restore => true,
            },
            method,
            path,
            permission: Some(permission),
            action,
            summary,
            input: handler.input(),
            output: Out::content(),
            make_route: route_factory(permission, action, respond),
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
            is_audited: false,
            summary,
            input: Content::Nothing,
            output: Content::Bytes(media_type),
            make_route: Box::new(move |_| web::to(handler)),
        }
    }

    /// Leaves the endpoint out of the audit log: it changes nothing, and no data leaves by it.
    pub(crate) fn not_audited(mut self) -> Self {
        self.is_audited = false;
        self
    }

    /// The route that calls the handler.
    pub(crate) fn route(&self) -> Route {
        (self.make_route)(self.is_audited).method(self.method.clone())
    }
}

/// A handler without the types of its input and output. Otherwise [`route_factory`] and the generic code of actix-web would be
/// compiled once for each endpoint.
type Respond =
    Rc<dyn Fn(Authorized, web::Payload, &mut Option<audit::Entry>) -> LocalBoxFuture<'_, Answer<HttpResponse>>>;

/// Creates routes that check the key and write the audit log around a handler.
fn route_factory(permission: Permission, action: &'static str, respond: Respond) -> Box<dyn Fn(bool) -> Route> {
    Box::new(move |is_audited| {
        let respond = respond.clone();
        web::to(move |http, payload| {
            let respond = respond.clone();
            async move {
                let request = access::authorize(http, permission, action)?;
                let mut entry = if is_audited {
                    Some(audit::begin(request.clone(), permission, action).await?)
                } else {
                    None
                };

                let answer = respond(request, payload, &mut entry).await;
                if let Some(entry) = entry {
                    entry.end(answer.as_ref().err()).await;
                }
                answer
            }
        })
    })
}

/// A row in a table of endpoints, with the method GET: the path, the permission that a key needs, the action for the audit
/// log, a summary, and the handler.
pub(crate) fn get<In, Out: Output>(
    path: &'static str,
    permission: Permission,
    action: &'static str,
    summary: &'static str,
    handler: impl Handler<In, Out>,
) -> Endpoint {
    Endpoint::new(Method::GET, path, permission, action, summary, handler)
}

/// Like [`get`], with the method POST.
pub(crate) fn post<In, Out: Output>(
    path: &'static str,
    permission: Permission,
    action: &'static str,
    summary: &'static str,
    handler: impl Handler<In, Out>,
) -> Endpoint {
    Endpoint::new(Method::POST, path, permission, action, summary, handler)
}

/// Like [`get`], with the method DELETE.
pub(crate) fn delete<In, Out: Output>(
    path: &'static str,
    permission: Permission,
    action: &'static str,
    summary: &'static str,
    handler: impl Handler<In, Out>,
) -> Endpoint {
    Endpoint::new(Method::DELETE, path, permission, action, summary, handler)
}

/// An async function that answers a request. `In` is [`NoInput`], or a tuple of the one thing that is read from the request.
pub(crate) trait Handler<In, Out>: Copy + 'static {
    fn run(self, request: Authorized, payload: web::Payload) -> impl Future<Output = Answer<Out>>;

    fn input(self) -> Content;
}

/// Marks handlers that need nothing but the path of the request.
pub(crate) struct NoInput;

impl<F, Fut, Out> Handler<NoInput, Out> for F
where
    F: Fn(Authorized) -> Fut + Copy + 'static,
    Fut: Future<Output = Answer<Out>>,
{
    async fn run(self, request: Authorized, _: web::Payload) -> Answer<Out> {
        self(request).await
    }

    fn input(self) -> Content {
        Content::Nothing
    }
}

impl<F, Fut, In, Out> Handler<(In,), Out> for F
where
    F: Fn(Authorized, In) -> Fut + Copy + 'static,
    Fut: Future<Output = Answer<Out>>,
    In: Input,
{
    async fn run(self, request: Authorized, payload: web::Payload) -> Answer<Out> {
        let input = In::read(&request.http, payload).await?;
        self(request, input).await
    }

    fn input(self) -> Content {
        In::content()
    }
}

/// What is read from a request before its handler runs.
pub(crate) trait Input: Sized {
    fn content() -> Content;

    async fn read(http: &HttpRequest, payload: web::Payload) -> Result<Self, ApiError>;
}

impl<T: DeserializeOwned> Input for T {
    fn content() -> Content {
        Content::Json(type_name::<T>())
    }

    async fn read(http: &HttpRequest, payload: web::Payload) -> Result<Self, ApiError> {
        body::json(http, payload).await
    }
}

impl Input for body::FrameBody {
    fn content() -> Content {
        Content::Bytes("application/octet-stream")
    }

    async fn read(http: &HttpRequest, payload: web::Payload) -> Result<Self, ApiError> {
        body::frame(http, payload).await
    }
}

/// Parameters in the query of the URL.
pub(crate) struct Query<T>(pub(crate) T);

impl<T: DeserializeOwned> Input for Query<T> {
    fn content() -> Content {
        Content::Query(type_name::<T>())
    }

    async fn read(http: &HttpRequest, _: web::Payload) -> Result<Self, ApiError> {
        let query = web::Query::<T>::from_query(http.query_string());
        let query = query.map_err(RequestError::invalid)?;
        Ok(Query(query.into_inner()))
    }
}

/// What a handler answers with.
pub(crate) trait Output {
    fn content() -> Content;

    /// An answer that is streamed takes the audit entry, since its outcome is not known yet.
    fn into_response(self, entry: &mut Option<audit::Entry>) -> HttpResponse;
}

impl<T: Serialize> Output for T {
    fn content() -> Content {
        Content::Json(type_name::<T>())
    }

    fn into_response(self, _: &mut Option<audit::Entry>) -> HttpResponse {
        HttpResponse::Ok().json(self)
    }
}
