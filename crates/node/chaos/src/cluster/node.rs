//! One `rivermark server` process, with the proxies in front of it.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rivermark_config::local::{self, HTTP_PORT_OFFSET, RPC_PORT_OFFSET, SHUTDOWN_MS_MAX};
use rivermark_config::{Config, InitialNode};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, Command};

use super::Wiring;
use crate::proxy::{ClientProxy, Listener, PeerProxy};
use crate::recording::Origin;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const EXIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The addresses that a node advertises. The proxies listen on those for RESP and RPC.
#[derive(Clone, Copy)]
pub struct PublicAddresses {
    pub bind: IpAddr,
    pub port: u16,
}

impl PublicAddresses {
    pub fn resp(self) -> SocketAddr {
        SocketAddr::new(if self.bind.is_unspecified() { LOOPBACK } else { self.bind }, self.port)
    }

    pub fn http(self) -> SocketAddr {
        SocketAddr::new(self.resp().ip(), self.port + HTTP_PORT_OFFSET)
    }

    fn rpc(self) -> SocketAddr {
        SocketAddr::new(LOOPBACK, self.port + RPC_PORT_OFFSET)
    }

    pub fn advertised(self, id: u16) -> InitialNode {
        InitialNode {
            id: id.into(),
            rpc_address: self.rpc().to_string(),
            resp_address: self.resp().to_string(),
            resp_tls_address: String::new(),
            http_address: self.http().to_string(),
        }
    }

    fn ensure_free(self) -> Result<()> {
        for address in [(self.bind, self.port).into(), (self.bind, self.http().port()).into(), self.rpc()] {
            TcpListener::bind(address)
                .with_context(|| format!("cannot listen on {address}; try another --port"))?;
        }
        Ok(())
    }
}

pub struct Node {
    pub id: u16,
    pub public: PublicAddresses,
    pub client_proxy: Rc<ClientProxy>,
    peer_proxy: Rc<PeerProxy>,
    private_rpc: SocketAddr,
    /// Bound but not listening, so that nothing else gets the private ports while the node is down.
    _reservations: [TcpSocket; 2],
    pub data_dir: PathBuf,
    pub was_stopped_from_outside: bool,
    process: Option<Child>,
    listeners: Vec<Listener>,
}

impl Node {
    /// Writes the configuration of a node. `config` has the settings that all nodes share.
    pub fn prepare(
        id: u16,
        public: PublicAddresses,
        config: Config,
        directory: &Path,
        wiring: &Wiring,
    ) -> Result<Self> {
        public.ensure_free()?;
        let [resp, rpc] = [reserve_port()?, reserve_port()?];
        let private = resp.local_addr()?;
        let private_rpc = rpc.local_addr()?;
        let own = public.advertised(id);
        let config = Config {
            node_id: id.into(),
            data_dir: directory.join(format!("node-{id}")),
            port: private.port(),
            rpc_address: private_rpc,
            http_address: SocketAddr::new(public.bind, public.http().port()),
            advertise_resp_address: own.resp_address,
            advertise_rpc_address: own.rpc_address,
            advertise_http_address: own.http_address,
            shutdown_ms_max: SHUTDOWN_MS_MAX,
            io_threads: 1,
            ..config
        };
        let data_dir = config.data_dir.clone();
        let file = config.data_dir.with_extension("toml");
        fs::write(&file, toml_edit::ser::to_string_pretty(&config)?)
            .with_context(|| format!("cannot write {}", file.display()))?;
        let Wiring { network, peer_proxy, recording, clock, closed } = wiring.clone();
        let client_proxy = Rc::new(ClientProxy { node: id, private, network, recording, clock, closed });
        let _reservations = [resp, rpc];
        let process = None;
        let listeners = Vec::new();
        Ok(Self {
            id,
            public,
            client_proxy,
            peer_proxy,
            private_rpc,
            _reservations,
            data_dir,
            was_stopped_from_outside: false,
            process,
            listeners,
        })
    }

    /// Starts the node, or resumes it if it is paused.
    pub fn start(&mut self) -> Result<()> {
        if self.process.is_some() {
            self.signal(Signal::CONT);
            return Ok(());
        }
        self.spawn()?;
        let id = self.id;
        let clients = Rc::clone(&self.client_proxy);
        let peers = Rc::clone(&self.peer_proxy);
        self.listeners = vec![
            Listener::open((self.public.bind, self.public.port).into(), clients.private, move |near, far| {
                let clients = Rc::clone(&clients);
                async move { clients.serve(near, far, Origin::Program).await }
            }),
            Listener::open(self.public.rpc(), self.private_rpc, move |near, far| {
                let peers = Rc::clone(&peers);
                async move { peers.serve(near, far, id).await }
            }),
        ];
        Ok(())
    }

    fn spawn(&mut self) -> Result<()> {
        let server =
            local::server(&self.data_dir.with_extension("toml"), &self.data_dir.with_extension("log"))?;
        let child = Command::from(server)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start node {}", self.id))?;
        self.peer_proxy.register(self.id, child.id().unwrap_or_default());
        self.process = Some(child);
        Ok(())
    }

    /// Whether its proxies accept connections.
    pub fn is_reachable(&self) -> bool {
        self.listeners.iter().all(Listener::is_open)
    }

    pub fn signal(&self, signal: Signal) {
        // A child keeps its id until it has been reaped.
        let pid = self.process.as_ref().and_then(|child| Pid::from_raw(child.id()?.try_into().ok()?));
        let _ = pid.map(|pid| kill_process(pid, signal));
    }

    /// Does nothing if the node is down, because a delay ends with its process.
    pub async fn set_disk_delay(&self, ms: u64) -> Result<()> {
        if self.process.is_none() {
            return Ok(());
        }
        let mut socket = TcpStream::connect(self.client_proxy.private).await?;
        let mut reply = String::new();
        socket.write_all(format!("DEBUG SET-DISK-DELAY {ms}\r\n").as_bytes()).await?;
        tokio::time::timeout(EXIT_TIMEOUT, BufReader::new(socket).read_line(&mut reply)).await??;
        ensure!(reply.starts_with("+OK"), "node {} has refused to delay its disk: {}", self.id, reply.trim());
        Ok(())
    }

    pub async fn kill(&mut self) {
        // First, so that no node can connect after it has seen its connection break.
        self.close_listeners().await;
        if let Some(mut child) = self.process.take() {
            let _ = child.kill().await;
        }
    }

    pub async fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM);
        let has_exited = match &mut self.process {
            Some(child) => tokio::time::timeout(EXIT_TIMEOUT, child.wait()).await.is_ok(),
            None => true,
        };
        self.kill().await;
        ensure!(has_exited, "node {} still ran {} s after SIGTERM", self.id, EXIT_TIMEOUT.as_secs());
        Ok(())
    }

    async fn close_listeners(&mut self) {
        for listener in self.listeners.drain(..) {
            listener.close().await;
        }
    }

    /// Starts the node again if somebody else has stopped it, with SHUTDOWN or a signal.
    ///
    /// # Errors
    /// If the process has crashed.
    pub fn ensure_alive(&mut self) -> Result<()> {
        let status: Option<ExitStatus> = self.process.as_mut().and_then(|child| child.try_wait().ok()?);
        let Some(status) = status else { return Ok(()) };
        if status.success()
            || [Signal::KILL, Signal::TERM].iter().any(|signal| status.signal() == Some(signal.as_raw()))
        {
            self.was_stopped_from_outside = true;
            return self.spawn();
        }
        let tail = local::log_tail(&self.data_dir.with_extension("log"));
        anyhow::bail!("node {} exited unexpectedly ({status}). The end of its log:\n{tail}", self.id)
    }
}

fn reserve_port() -> Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(LOOPBACK, 0)).context("cannot reserve a port for a node")?;
    Ok(socket)
}
