//! Copies the libraries of functions.

use std::collections::BTreeMap;

use redis::cmd;

use crate::fault::{Fault, Result, if_supported};
use crate::job::Job;
use crate::model::{Info, bytes, list, text};
use crate::server::Server;

/// The code of each library, by its name.
type Libraries = BTreeMap<String, Vec<u8>>;

#[derive(Default)]
pub(crate) struct Functions {
    /// What both sides had at the last update. Only that is replaced without `--replace`.
    copied: Libraries,
    /// What the last update could not copy, and why.
    pub left_behind: Vec<String>,
}

impl Functions {
    pub async fn update(&mut self, job: &Job<'_>) -> anyhow::Result<()> {
        *self = job.with_retries(async || self.updated(job).await).await?;
        Ok(())
    }

    async fn updated(&self, job: &Job<'_>) -> Result<Self> {
        let mut next = Self::default();
        let Some(live) = job.source.live() else { return Ok(next) };
        let memory = if_supported(live.server.info(&(live.server.seed(), 0), &["memory"]).await)?;
        let has_libraries =
            memory.map(|info| info.get("number_of_libraries").is_some_and(|count| count != "0"));
        if has_libraries == Some(false) {
            return Ok(next);
        }
        let wanted = libraries(&live.server).await?;
        if wanted.is_empty() {
            if has_libraries == Some(true) {
                next.left_behind
                    .push("the functions: to see them, the source's user needs +function|list".to_owned());
            }
            return Ok(next);
        }
        let present = libraries(&job.target).await?;
        for (name, code) in wanted {
            let old = present.get(&name);
            if old != Some(&code) {
                if old.is_some() && old != self.copied.get(&name) && !job.arguments.replace {
                    next.left_behind
                        .push(format!("the library {name}, which differs at the target: add --replace"));
                    continue;
                }
                let load = cmd("FUNCTION").arg("LOAD").arg(old.map(|_| "REPLACE")).arg(&code).take();
                if let Err(fault) = job.target.send(&load).await {
                    let (Fault::Forbidden(reason) | Fault::Refused(reason)) = fault else {
                        return Err(fault);
                    };
                    next.left_behind.push(format!("the library {name}: {reason}"));
                    continue;
                }
            }
            next.copied.insert(name, code);
        }
        Ok(next)
    }
}

async fn libraries(server: &Server) -> Result<Libraries> {
    let mut found = Libraries::new();
    let reply = if_supported(server.send(cmd("FUNCTION").arg("LIST").arg("WITHCODE")).await)?;
    for library in reply.map_or(Ok(Vec::new()), list)? {
        let mut info = Info::parse(library)?;
        found.insert(info.required("library_name", text)?, info.required("library_code", bytes)?);
    }
    Ok(found)
}
