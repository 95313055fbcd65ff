//! The admin listener: metrics, health, JSON and a page for people, on a thread of its own.
//!
//! ```text
//!   thread pbcache-admin: tokio on this thread alone -> a task per connection (32 at most): hyper -> guard -> router
//!                                                                    reads the boards of the cores: nobody is woken
//!   more than 32: who waits longest with its request is told 408, or hears nothing if it said nothing, and makes room
//! ```
//!
//! While nobody is connected the thread wakes only for a sample of `api::history`. Data cores know nothing of tokio.
//!
//! Reading order: [`permits`] and [`guard`] (access), [`metrics`], [`api`] (JSON; every change goes through `audit`), `page` (the files for
//! browsers), `probes` (health, and the probe port, which has its own 32 connections), `loading` (answers during the start), `tls`. The
//! numbers come from `node::statistics`.
//!
//! Lives here: the socket, limits on connections, bodies and time, the routes. Not here: the protocol on the data port (`protocol`).

pub mod api;
mod audit;
pub mod guard;
mod loading;
pub mod metrics;
mod page;
pub mod permits;
mod probes;
mod tls;

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use hyper::body::{Frame, SizeHint};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};

use self::api::history::History;
use self::api::peers::Others;
use self::api::safety::Surveyor;
use self::guard::Guard;
use self::metrics::families::Families;
use self::permits::{Permit, Permits};
use self::tls::Transport;
use super::statistics::Facts;
use crate::limits;
use crate::node::control::ControlHandle;
use crate::node::control::rpc::Caller;
use crate::node::disk::Persistence;
use crate::node::options::Options;
use crate::node::start::StartError;
use crate::node::start::listeners::NODE_HEADER;
use crate::runtime::io::listener::log_refusal;
use crate::runtime::shared::services::Service;
use crate::runtime::tls::certificates::Certificates;

old_paths!(node::admin);

/// Bytes of stack of the thread; little of it is touched.
const STACK_BYTES: usize = 512 << 10;
/// Wait after a failed accept, most often for want of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long a client may take to read its last answer, and to end.
const PARTING: Duration = Duration::from_secs(1);

/// The sockets that listen, and the rules for them.
pub struct Prepared {
    admin_port: Option<AdminPort>,
    probes: Vec<TcpListener>,
    persistence: Persistence,
    /// The thread that answers until `start`.
    loading: Option<Admin>,
}

struct AdminPort {
    listener: TcpListener,
    guard: Guard,
    /// With `--admin_tls`.
    certificates: Option<Arc<Certificates>>,
}

/// A socket of the thread, with its routes.
struct Port {
    listener: TcpListener,
    router: Router,
    certificates: Option<Arc<Certificates>>,
}

/// The running thread.
pub struct Admin {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

/// The state that the routes share.
pub struct App {
    /// The node.
    pub facts: Arc<Facts>,
    /// The access check.
    pub guard: Guard,
    /// To the cores and the control thread, for what no board tells.
    pub ways: ControlHandle,
    /// The reports of other nodes.
    pub others: Others,
    /// Places for those who watch events.
    pub watchers: Arc<Semaphore>,
}

/// The client's address.
#[derive(Clone, Copy, Debug)]
pub struct Visitor(pub SocketAddr);

/// Binds the socket; `None` where there is to be no listener, or the default address cannot be had: that is a log line.
///
/// # Errors
/// A port that was asked for and cannot be had, an address that is not of this machine, a token file that is none.
pub fn prepare(options: &Options) -> Result<Option<Prepared>, StartError> {
    prepare_with(options, None, Vec::new())
}

/// The same with HTTPS, if there is a certificate for it, and with the sockets of the probe port.
pub(super) fn prepare_with(
    options: &Options,
    certificates: Option<Arc<Certificates>>,
    probes: Vec<TcpListener>,
) -> Result<Option<Prepared>, StartError> {
    let admin_port = bind(options, certificates)?;
    let is_needed = admin_port.is_some() || !probes.is_empty();
    Ok(is_needed.then(|| Prepared { admin_port, probes, persistence: Persistence::default(), loading: None }))
}

fn bind(options: &Options, certificates: Option<Arc<Certificates>>) -> Result<Option<AdminPort>, StartError> {
    let admin = &options.admin;
    if admin.address.port() == 0 {
        return Ok(None);
    }
    let guard = Guard::new(options)?;
    admin.token_file.as_deref().into_iter().for_each(guard::warn_if_open);
    // This socket is bound before those of the clients, and must not take their port.
    let bound = match options.listens_on(admin.address) {
        true => Err(io::ErrorKind::AddrInUse.into()),
        false => TcpListener::bind(admin.address),
    };
    match bound {
        Ok(listener) => Ok(Some(AdminPort { listener, guard, certificates })),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && !admin.port_given => {
            log::warn!(
                "{} is taken: this node has no admin page and no metrics; --admin_port gives it another port",
                admin.address
            );
            Ok(None)
        }
        Err(error) if !admin.port_given && admin.address.ip() == Ipv4Addr::LOCALHOST => {
            log::warn!(
                "{} cannot be had ({error}): this node has no admin page and no metrics; --admin_ip gives it another address",
                admin.address
            );
            Ok(None)
        }
        Err(error) => Err(cannot_listen(admin.address, &error)),
    }
}

/// Reads the token's file, where that can be done twice.
pub(super) fn check(options: &Options) -> Result<(), StartError> {
    Guard::new(options).map(drop)
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> StartError {
    StartError(match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!(
                "the admin listener cannot listen on {address}: the port is in use; choose another --admin_port, or 0 for none."
            )
        }
        io::ErrorKind::AddrNotAvailable => {
            format!(
                "the admin listener cannot listen on {address}: this machine has no such address; choose another --admin_ip."
            )
        }
        io::ErrorKind::PermissionDenied => {
            format!(
                "the admin listener cannot listen on {address}: ports below 1024 need privileges; choose another --admin_port."
            )
        }
        _ => format!("the admin listener cannot listen on {address}: {error}; choose another --admin_ip or --admin_port."),
    })
}

impl Prepared {
    /// False where only the probe port is served.
    pub(super) fn has_admin_port(&self) -> bool {
        self.admin_port.is_some()
    }

    /// Tells of the disk from now on. If the start may take long, a thread shows its progress until `start`.
    pub(super) fn show_loading(&mut self, options: &Options, persistence: Persistence) -> Result<(), StartError> {
        let (settings, seeds) = (persistence.settings(), &options.joins);
        self.persistence = persistence.clone();
        if settings.data_dir.is_none() && settings.memory_file.is_none() && seeds.is_empty() && self.probes.is_empty() {
            return Ok(());
        }
        let copy = |listener: &TcpListener| {
            listener
                .try_clone()
                .map_err(|error| StartError(format!("the admin listener cannot start: {error}; raise `ulimit -n`.")))
        };
        let mut ports = self.probe_ports(self.probes.iter().map(copy).collect::<Result<_, _>>()?, loading::probe_routes(seeds));
        if let Some(AdminPort { listener, guard, certificates }) = &self.admin_port {
            let router = loading::router(guard.clone(), persistence, seeds);
            ports.push(Port { listener: copy(listener)?, router, certificates: certificates.clone() });
        }
        self.loading = Some(Admin::start(ports, options, None)?);
        Ok(())
    }

    /// Starts the thread.
    ///
    /// # Errors
    /// No thread.
    pub fn start(mut self, facts: Arc<Facts>, ways: ControlHandle, caller: Option<Caller>) -> Result<Admin, StartError> {
        let probes = std::mem::take(&mut self.probes);
        let surveyor = Extension(Surveyor::new(facts.clone(), ways.cores.clone()));
        let routes = probes::routes(facts.clone()).route_layer(surveyor.clone());
        let (mut ports, mut sampled) = (self.probe_ports(probes, routes), None);
        if let Some(AdminPort { listener, guard, certificates }) = self.admin_port {
            let (watchers, history) = (Arc::new(Semaphore::new(limits::ADMIN_WATCHERS_MAX)), Arc::new(History::default()));
            let app = Arc::new(App { facts: facts.clone(), guard, ways, others: Others::new(caller), watchers });
            let router = router(app).route_layer(Extension(history.clone())).route_layer(Extension(self.persistence));
            let router = router.route_layer(surveyor);
            let scheme = if certificates.is_some() { "https" } else { "http" };
            log::info!("admin page at {scheme}://{}/", facts.options.admin.address);
            ports.push(Port { listener, router, certificates });
            sampled = Some(Sampled { history, facts: facts.clone() });
        }
        self.loading.into_iter().for_each(Admin::stop);
        Admin::start(ports, &facts.options, sampled)
    }

    fn probe_ports(&self, listeners: Vec<TcpListener>, routes: Router) -> Vec<Port> {
        let router = probes::router(routes, self.persistence.clone());
        listeners.into_iter().map(|listener| Port { listener, router: router.clone(), certificates: None }).collect()
    }
}

/// The history that the thread keeps for the page, and its source.
struct Sampled {
    history: Arc<History>,
    facts: Arc<Facts>,
}

impl Admin {
    fn start(ports: Vec<Port>, options: &Options, sampled: Option<Sampled>) -> Result<Self, StartError> {
        let (stop, stopped) = oneshot::channel();
        let clients = Arc::new(Service::new(options.incoming.clone().into(), options.conn_limit));
        let run = move || {
            if let Err(error) = run(ports, &clients, sampled, stopped) {
                log::error!("the admin listener ended: {error}");
            }
        };
        let thread = std::thread::Builder::new().name("pbcache-admin".into()).stack_size(STACK_BYTES).spawn(run);
        let thread = thread.map_err(StartError::no_thread)?;
        Ok(Self { stop, thread })
    }

    /// Ends the thread: the sockets are closed, connections are cut.
    pub fn stop(self) {
        let _ = self.stop.send(());
        let _ = self.thread.join();
    }
}

fn run(ports: Vec<Port>, clients: &Arc<Service>, sampled: Option<Sampled>, stopped: oneshot::Receiver<()>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().max_blocking_threads(4).build()?;
    let served = runtime.block_on(async {
        // First, so that the history has a sample before it is asked for.
        if let Some(Sampled { history, facts }) = sampled {
            tokio::spawn(async move { history.record(&facts).await });
        }
        for Port { listener, router, certificates } in ports {
            listener.set_nonblocking(true)?;
            tokio::spawn(accept(tokio::net::TcpListener::from_std(listener)?, router, certificates, clients.clone()));
        }
        _ = stopped.await;
        Ok(())
    });
    // A thread that waits for a core that is stuck is not waited for.
    runtime.shutdown_background();
    served
}

async fn accept(
    listener: tokio::net::TcpListener,
    router: Router,
    certificates: Option<Arc<Certificates>>,
    clients: Arc<Service>,
) {
    let places = Permits::new(limits::ADMIN_CONNECTIONS_MAX);
    let leaving = Arc::new(Semaphore::new(limits::ADMIN_LEAVING_MAX));
    loop {
        let Ok((stream, address)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        if !clients.admits(address.ip()) && !is_own(address.ip()) {
            log_refusal(address.ip());
            continue;
        }
        match places.take(Instant::now()) {
            Some(place) => {
                let connection = (stream, address, certificates.clone());
                tokio::spawn(serve(connection, router.clone(), Arc::new(place), leaving.clone()));
            }
            None => drop(tokio::spawn(part(Box::new(stream), Some("503 Service Unavailable"), leaving.clone()))),
        }
        // The new connection is read before another one can take its slot.
        tokio::task::yield_now().await;
    }
}

/// One connection, for as long as its client asks in time, and nobody else needs its place more.
async fn serve(
    (stream, address, certificates): (TcpStream, SocketAddr, Option<Arc<Certificates>>),
    router: Router,
    place: Arc<Permit>,
    leaving: Arc<Semaphore>,
) {
    let _ = stream.set_nodelay(true);
    let stream: Option<Box<dyn Transport>> = match certificates {
        None => Some(Box::new(stream)),
        Some(certificates) => tokio::select! {
            secured = tls::secure(stream, &certificates, is_own(address.ip())) => secured,
            () = tokio::time::sleep(Duration::from_secs(limits::ADMIN_REQUEST_S_MAX)) => None,
            () = place.given_up() => None,
        },
    };
    let Some(stream) = stream else { return };
    let service = TowerToHyperService::new(router.layer(Extension(Visitor(address))).layer(Extension(place.clone())));
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_secs(limits::ADMIN_REQUEST_S_MAX))
        .max_buf_size(limits::ADMIN_HEAD_BYTES_MAX)
        .max_headers(limits::ADMIN_FIELDS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let is_slow = tokio::select! {
        ended = poll_fn(|context| connection.poll_without_shutdown(context)) => ended.is_err_and(|error| error.is_timeout()),
        () = place.given_up() => true,
    };
    let parts = connection.into_parts();
    // A client that hangs up, or says nothing, is no news; one that is too slow with a request is told.
    let status = (is_slow && !parts.read_buf.is_empty()).then_some("408 Request Timeout");
    // On its own: all else that a connection has is given back, its place first.
    tokio::spawn(part(parts.io.into_inner(), status, leaving));
}

/// Whether an address is of this machine's loopback: `--incoming_ip` is about clients of the cache.
fn is_own(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Ends a connection, with a last word for who was not served, and reads what its client still sends for a moment: what is not read when a
/// socket is closed destroys the answer.
async fn part(mut stream: Box<dyn Transport>, status: Option<&'static str>, leaving: Arc<Semaphore>) {
    let Ok(_place) = leaving.try_acquire() else { return };
    let parted = async {
        if let Some(status) = status {
            let text = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nRetry-After: 1\r\nConnection: close\r\n\r\n");
            stream.write_all(text.as_bytes()).await?;
        }
        stream.shutdown().await?;
        let mut rest = stream.take(limits::ADMIN_DROPPED_BYTES_MAX);
        let mut bytes = [0; 1024];
        while rest.read(&mut bytes).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = tokio::time::timeout(PARTING, parted).await;
}

fn router(app: Arc<App>) -> Router {
    Router::new()
        .merge(probes::routes(app.facts.clone()))
        .merge(page::routes())
        .merge(api::routes())
        .merge(api::actions::routes())
        .fallback(nothing_here)
        .method_not_allowed_fallback(not_so)
        .layer(DefaultBodyLimit::max(limits::ADMIN_BODY_BYTES_MAX))
        .layer(middleware::from_fn_with_state(Some(Arc::new(app.guard.clone())), admit))
        .with_state(app)
}

/// In front of every route, those that do not exist included. The probe port has no guard.
async fn admit(
    State(guard): State<Option<Arc<Guard>>>,
    Extension(place): Extension<Arc<Permit>>,
    request: Request,
    next: Next,
) -> Response {
    place.is_answered();
    let mut response = match guard.as_ref().map_or(Ok(()), |guard| guard.admit_request(&request)) {
        Ok(()) => next.run(request).await,
        Err((status, sentence)) => problem(status, sentence),
    };
    let headers = response.headers_mut();
    if let Some(name) = guard.and_then(|guard| guard.node_name.clone()) {
        headers.insert(NODE_HEADER, name);
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response.map(|body| Body::new(ResponseBody { body, place }))
}

/// The body of an answer. When it is written, or its client lost, the connection waits for the next request.
struct ResponseBody {
    body: Body,
    place: Arc<Permit>,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.place.waits(Instant::now());
    }
}

/// The content security policy: pages of this listener may load their own resources from here, and nothing else.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// An error as JSON, for programs, with a sentence, for people.
pub fn problem(status: StatusCode, sentence: &str) -> Response {
    let body = serde_json::json!({ "error": sentence }).to_string();
    let mut response = typed("application/json", body);
    *response.status_mut() = status;
    response
}

async fn nothing_here() -> Response {
    problem(StatusCode::NOT_FOUND, "there is no such path: /api/v1/openapi.json lists the paths")
}

async fn not_so() -> Response {
    problem(StatusCode::METHOD_NOT_ALLOWED, "this path does not take this method: see the Allow header")
}

/// These metrics and the disk's, in the format that the client accepts.
fn metrics_response(mut families: Families, persistence: &Persistence, headers: &HeaderMap) -> Response {
    api::disk::collect(&persistence.last_status(), &mut families);
    let wanted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("");
    if !wanted.contains("application/openmetrics-text") {
        return typed("text/plain; version=0.0.4; charset=utf-8", families.text());
    }
    match families.open_metrics() {
        Ok(text) => typed("application/openmetrics-text; version=1.0.0; charset=utf-8", text),
        Err(_) => problem(StatusCode::INTERNAL_SERVER_ERROR, "the metrics cannot be written"),
    }
}

/// The metrics of this moment, without the disk's.
pub fn collect(facts: &Facts) -> Families {
    let snapshots = facts.snapshots();
    let mut families = Families::default();
    metrics::collect(facts, &snapshots, &mut families);
    tls::collect(&facts.shared.services.tls, &mut families);
    api::upstreams::collect(&facts.shared.services.upstreams, &mut families);
    api::ordered::collect(&facts.published, &mut families);
    api::upstreams::collect_writes(&facts.shared, &mut families);
    if facts.options.admin.metrics_compat {
        metrics::exporter::collect(facts, &snapshots, &mut families);
    }
    families
}

/// `ok`, or the reasons why not, one a line.
fn verdict(reasons: &[String]) -> Response {
    let (status, text) = match reasons.is_empty() {
        true => (StatusCode::OK, "ok\n".into()),
        false => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n"),
    };
    let mut response = typed("text/plain; charset=utf-8", text);
    *response.status_mut() = status;
    response
}

fn typed(kind: &'static str, text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, kind)], text.into()).into_response()
}
