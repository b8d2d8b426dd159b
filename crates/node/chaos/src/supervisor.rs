//! Supervises the programs of a run: those with names, which can be killed and restarted, and the one after `--`.

use std::ffi::OsString;
use std::process::ExitStatus;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use rivermark_input::{ADDRESS_VARIABLE, CONTEXT_VARIABLE};
use rustix::process::{Pid, Signal};

use crate::arguments::{ChaosArguments, PORT_VARIABLE};
use crate::cluster::Cluster;
use crate::program::Program;

/// A program that has ended by itself.
#[derive(Clone, Debug)]
pub struct Exit {
    pub name: Option<String>,
    pub at_ns: u64,
    pub status: ExitStatus,
}

impl Exit {
    /// What follows "the".
    pub fn program(&self) -> String {
        self.name.as_ref().map_or_else(|| "program".to_owned(), |name| format!("program {name}"))
    }
}

struct Supervised {
    name: Option<String>,
    words: Vec<OsString>,
    /// `None` while it is killed.
    process: Option<Program>,
    has_exited: bool,
}

#[derive(Default)]
pub struct Programs {
    all: Vec<Supervised>,
    variables: Vec<(&'static str, String)>,
    pub exits: Vec<Exit>,
}

impl Programs {
    pub fn start(arguments: &ChaosArguments, cluster: &Cluster) -> Result<Self> {
        let named = arguments
            .named_programs
            .iter()
            .map(|(name, command)| (Some(name.clone()), ["sh", "-c", command].map(OsString::from).into()));
        let main = (!arguments.program.is_empty()).then(|| (None, arguments.program.clone()));
        let all = named.chain(main).map(|(name, words)| Supervised {
            name,
            words,
            process: None,
            has_exited: false,
        });
        let variables = vec![
            ("REDIS_URL", cluster.urls().remove(0)),
            ("RIVERMARK_URLS", cluster.urls().join(",")),
            (ADDRESS_VARIABLE, cluster.http_addresses().join(",")),
            // A context would win over the address, and may name a cluster in production.
            (CONTEXT_VARIABLE, String::new()),
            (PORT_VARIABLE, arguments.port.to_string()),
        ];
        let mut programs = Self { all: all.collect(), variables, exits: Vec::new() };
        programs.restart()?;
        Ok(programs)
    }

    /// Starts those that were killed.
    pub fn restart(&mut self) -> Result<()> {
        self.restart_only(None)
    }

    pub fn restart_only(&mut self, name: Option<&str>) -> Result<()> {
        for one in self
            .all
            .iter_mut()
            .filter(|one| one.process.is_none() && (name.is_none() || one.name.as_deref() == name))
        {
            one.process = Some(Program::start(&one.words, &self.variables)?);
        }
        Ok(())
    }

    /// Notes new exits. Returns the one that ends the run: a failure, the last, or that of the program after `--`. That one
    /// does not end the time in which the others recover.
    pub fn poll(&mut self, at_ns: u64, is_settling: bool) -> Option<Exit> {
        for one in self.all.iter_mut().filter(|one| !one.has_exited) {
            if let Some(status) = one.process.as_mut().and_then(Program::exit_status) {
                one.has_exited = true;
                self.exits.push(Exit { name: one.name.clone(), at_ns, status });
            }
        }
        let failed = self.exits.iter().find(|exit| !exit.status.success());
        let main = self.exits.iter().find(|exit| exit.name.is_none() && !is_settling);
        failed.or(main).or(self.exits.last().filter(|_| self.exits.len() == self.all.len())).cloned()
    }

    /// The process groups of the named programs that are running.
    pub fn killable(&self) -> Vec<Pid> {
        let running = self.all.iter().filter(|one| one.name.is_some() && !one.has_exited);
        running.filter_map(|one| one.process.as_ref()?.group()).collect()
    }

    pub fn ensure_named(&self, name: Option<&str>) -> Result<()> {
        let names: Vec<&str> = self.all.iter().filter_map(|one| one.name.as_deref()).collect();
        ensure!(
            !names.is_empty(),
            "this run has no program with a name: start it with --program NAME=COMMAND"
        );
        ensure!(
            name.is_none_or(|name| names.contains(&name)),
            "there is no such program: choose from {}",
            names.join(", ")
        );
        Ok(())
    }

    /// Kills one named program, or all.
    pub async fn kill(&mut self, name: Option<&str>) {
        let is_meant = |one: &&mut Supervised| {
            one.name.as_deref().is_some_and(|own| name.is_none_or(|name| name == own))
        };
        let running = self.all.iter_mut().filter(is_meant).filter(|one| !one.has_exited);
        join_all(running.filter_map(|one| one.process.take()).map(|process| process.stop(Signal::KILL)))
            .await;
    }

    pub async fn stop(&mut self) {
        join_all(self.all.drain(..).filter_map(|one| one.process).map(|process| process.stop(Signal::TERM)))
            .await;
    }
}
