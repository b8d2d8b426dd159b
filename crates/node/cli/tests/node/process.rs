//! Starts `rivermark server` on free ports and talks to it in raw RESP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use rivermark_tests::Connection;
use rivermark_tests::ports::free_ports;
use rustix::process::{Pid, Signal, kill_process};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A node with a data directory of its own.
pub struct Server {
    child: Child,
    pub port: u16,
    pub http: u16,
    arguments: Vec<String>,
    data: tempfile::TempDir,
}

impl Server {
    /// Starts a node with three shards, and one replica of each.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Does the same as `start`, with more flags.
    pub fn start_with(flags: &[&str]) -> Self {
        let data = tempfile::tempdir().expect("a directory");
        let [port, rpc, http] = free_ports();
        let mut arguments = vec![
            "server".to_owned(),
            format!("--data-dir={}", data.path().join("data").display()),
            format!("--rpc-address=127.0.0.1:{rpc}"),
            format!("--http-address=127.0.0.1:{http}"),
            "--log-level=warn".to_owned(),
        ];
        if !flags.iter().any(|flag| flag.starts_with("--port=")) {
            arguments.push(format!("--port={port}"));
        }
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let child = spawn(&arguments);
        let server = Self { child, port, http, arguments, data };
        server.wait_until_ready();
        server
    }

    pub fn connect(&self) -> Client {
        Client::new(TcpStream::connect(("127.0.0.1", self.port)).expect("the node listens"))
    }

    /// Runs inline commands, one on each line, which must all succeed.
    pub fn perform(&self, lines: &str) {
        let mut connection = Connection::open(self.port).expect("the node listens");
        connection.send(format!("{}\n", lines.trim()).as_bytes()).expect("sent");
        for line in lines.trim().lines() {
            let reply = connection.reply().expect("an answer");
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
    }

    /// Points a subcommand at this node.
    pub fn address_flag(&self) -> String {
        format!("--address 127.0.0.1:{}", self.http)
    }

    /// Returns the status and the body of an HTTP GET, or 0 if there is no response.
    pub fn get(&self, path: &str) -> (u16, String) {
        self.get_with(path, "")
    }

    /// Does the same as `get`, with a login such as `ann:password`.
    pub fn get_as(&self, login: &str, path: &str) -> (u16, String) {
        self.get_with(path, &format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(login)))
    }

    fn get_with(&self, path: &str, headers: &str) -> (u16, String) {
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.http)) else { return (0, String::new()) };
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).expect("a timeout");
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Connection: close\r\n\r\n");
        let mut answer = String::new();
        // A child that another test is starting may still hold the listener with which the port was found to be free.
        if stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer)).is_err() {
            return (0, String::new());
        }
        let status = answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        (status, body.to_owned())
    }

    /// Waits until the metrics have this line. A client may see that its connection is closed before the node has counted it.
    pub fn wait_for_metric(&self, line: &str) {
        let began = Instant::now();
        loop {
            let (_, metrics) = self.get("/metrics");
            if metrics.lines().any(|other| other == line) {
                return;
            }
            assert!(began.elapsed() < REPLY_TIMEOUT, "no {line} in {metrics}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Sends SIGTERM, and returns the exit status and how long the node took to stop.
    pub fn terminate(&mut self) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.signal(Signal::TERM);
        (self.child.wait().expect("it was a child"), began.elapsed())
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.child.wait().expect("it was a child");
    }

    /// Starts the node again on its data.
    pub fn restart(&mut self) {
        self.child = spawn(&self.arguments);
        self.wait_until_ready();
    }

    /// Waits until the process ends by itself.
    pub fn wait_for_end(&mut self) -> ExitStatus {
        self.child.wait().expect("it was a child")
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed()).expect("a child has an id");
        kill_process(pid, signal).expect("the child was not reaped");
    }

    fn wait_until_ready(&self) {
        let began = Instant::now();
        while self.get("/readyz").0 != 200 {
            assert!(
                began.elapsed() < READY_TIMEOUT,
                "the node in {} is not ready",
                self.data.path().display()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(arguments: &[String]) -> Child {
    Command::new(rivermark_tests::cluster::binary())
        .args(arguments)
        .env_remove("RIVERMARK_PORT")
        // There is no other cluster that could call.
        .env("RIVERMARK_BOOTSTRAP_DELAY_MS", "0")
        // The flag takes precedence.
        .env("RIVERMARK_SHARDS", "3")
        .stdin(Stdio::null())
        .spawn()
        .expect("the binary was built")
}

/// A connection that sends lines and checks replies byte by byte.
pub struct Client {
    stream: TcpStream,
}

impl Client {
    fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).expect("a timeout");
        stream.set_nodelay(true).expect("no delay");
        Self { stream }
    }

    /// Sends inline commands, one on each line.
    pub fn send(&mut self, lines: &str) {
        let text: String = lines.lines().map(|line| format!("{}\r\n", line.trim())).collect();
        self.stream.write_all(text.as_bytes()).expect("sent");
    }

    /// Sends bytes as they are.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("sent");
    }

    /// Checks that exactly this text comes next. Spaces stand for CRLF.
    pub fn expect(&mut self, expected: &str) {
        let wanted: String = expected.split_ascii_whitespace().map(|word| format!("{word}\r\n")).collect();
        self.expect_raw(&wanted);
    }

    /// Checks that exactly these bytes come next.
    pub fn expect_raw(&mut self, wanted: &str) {
        let mut got = vec![0; wanted.len()];
        let mut read = 0;
        while read < got.len() {
            match self.stream.read(&mut got[read..]) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) => {
                    panic!("{error} after {:?}, wanted {wanted:?}", String::from_utf8_lossy(&got[..read]))
                }
            }
            let so_far = String::from_utf8_lossy(&got[..read]);
            assert!(wanted.as_bytes().starts_with(&got[..read]), "got {so_far:?}, wanted {wanted:?}");
        }
        assert_eq!(String::from_utf8_lossy(&got[..read]), wanted);
    }

    /// Sends one inline command and checks its reply.
    pub fn check(&mut self, command: &str, expected: &str) {
        self.send(command);
        self.expect(expected);
    }

    /// Sends one inline command and checks its reply, which is one line and may contain spaces.
    pub fn check_line(&mut self, command: &str, line: &str) {
        self.send(command);
        self.expect_raw(&format!("{line}\r\n"));
    }

    /// Returns everything that comes until the node closes the connection.
    pub fn read_to_end(&mut self) -> String {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest).expect("closed in order");
        String::from_utf8_lossy(&rest).into_owned()
    }

    /// Returns the next line without its line end.
    pub fn line(&mut self) -> String {
        self.until(b"\r\n")
    }

    /// Returns the next line of a text without its line end.
    pub fn text_line(&mut self) -> String {
        self.until(b"\n")
    }

    fn until(&mut self, end: &[u8]) -> String {
        let mut line = Vec::new();
        let mut byte = [0];
        while !line.ends_with(end) {
            self.stream.read_exact(&mut byte).expect("a line");
            line.push(byte[0]);
        }
        line.truncate(line.len() - end.len());
        String::from_utf8_lossy(&line).into_owned()
    }

    /// Returns the id of the connection.
    pub fn id(&mut self) -> u64 {
        self.send("CLIENT ID");
        self.line().trim_start_matches(':').parse().expect("a number")
    }

    /// Waits until this many connections are blocked.
    pub fn wait_for_blocked(&mut self, count: usize) {
        let began = Instant::now();
        loop {
            self.send("INFO clients");
            let header = self.line();
            let length: usize = header.trim_start_matches('$').parse().expect("a length");
            let mut text = vec![0; length + 2];
            self.stream.read_exact(&mut text).expect("the text");
            if String::from_utf8_lossy(&text).contains(&format!("blocked_clients:{count}\r\n")) {
                return;
            }
            assert!(began.elapsed() < REPLY_TIMEOUT, "not {count} blocked clients");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}
