//! Copies and compares the libraries of functions.

use std::collections::BTreeMap;

use redis::cmd;

use crate::fault::{Fault, Result, if_supported};
use crate::job::Job;
use crate::model::{Info, bytes, list, text};
use crate::report::Report;
use crate::server::Server;
use crate::source::Source;

/// The code of each library, by its name.
type Libraries = BTreeMap<String, Vec<u8>>;

#[derive(Default)]
pub(crate) struct Functions {
    /// What both sides had at the last update. Only that is replaced without `--replace`.
    copied: Libraries,
    /// The source's generation at the last update.
    generation: u64,
    /// What the users may not copy.
    forbidden: Vec<String>,
    differences: Vec<String>,
}

impl Functions {
    /// Writes nothing in a check or a dry run.
    pub async fn update(&mut self, job: &Job<'_>) -> anyhow::Result<()> {
        *self = job.with_retries(async || self.updated(job).await).await?;
        Ok(())
    }

    pub fn add_to(&self, report: &mut Report) {
        report.forbidden.extend_from_slice(&self.forbidden);
        report.unequal_libraries.clone_from(&self.differences);
    }

    async fn updated(&self, job: &Job<'_>) -> Result<Self> {
        let mut next = Self { generation: job.source.epoch().generation, ..Self::default() };
        let wanted = match &job.source {
            _ if job.target_error.is_some() => return Ok(next),
            Source::Live(live) => next.libraries_of(&live.server).await?,
            Source::Dump(dump) => {
                Some(dump.info.libraries.iter().map(|code| (name_in(code), code.clone())).collect())
            }
        };
        let Some(wanted) = wanted else { return Ok(next) };
        if wanted.is_empty() && self.copied.is_empty() {
            return Ok(next);
        }
        let Some(present) = if_supported(libraries(&job.target).await)? else {
            next.forbidden.push(
                "the functions: the target must be Rivermark 0.5 or later, and its user needs +function"
                    .to_owned(),
            );
            return Ok(next);
        };
        for (name, _) in self
            .copied
            .iter()
            .filter(|(name, code)| !wanted.contains_key(*name) && present.get(*name) == Some(code))
        {
            // A source that has restarted may have lost the library.
            if let Some(live) = job.source.live() {
                live.catch_up(job.arguments.retry_for).await?;
                live.node_dbs().await?;
            }
            if job.source.epoch().generation == self.generation {
                if_supported(job.target.send(cmd("FUNCTION").arg("DELETE").arg(name)).await)?;
            }
        }
        for (name, code) in wanted {
            match self.copy(job, &name, &code, present.get(&name)).await? {
                Some(difference) => next.differences.push(format!("the library {name}{difference}")),
                None => _ = next.copied.insert(name, code),
            }
        }
        Ok(next)
    }

    /// `None` if the user may not list them.
    async fn libraries_of(&mut self, source: &Server) -> Result<Option<Libraries>> {
        let memory = if_supported(source.info(&(source.seed(), 0), &["memory"]).await)?;
        let has_libraries =
            memory.map(|info| info.get("number_of_libraries").is_some_and(|count| count != "0"));
        if has_libraries == Some(false) {
            return Ok(Some(Libraries::new()));
        }
        let listed = libraries(source).await;
        // A server that knows no such command has no functions either.
        let is_forbidden = matches!(listed, Err(Fault::Forbidden(_)));
        let found = if_supported(listed)?;
        if found.is_none() && (is_forbidden || has_libraries == Some(true)) {
            self.forbidden
                .push("the functions: to see them, the source's user needs +function|list".to_owned());
        }
        Ok(found)
    }

    /// Returns the difference that remains.
    async fn copy(
        &self,
        job: &Job<'_>,
        name: &str,
        code: &Vec<u8>,
        present: Option<&Vec<u8>>,
    ) -> Result<Option<String>> {
        if present == Some(code) {
            return Ok(None);
        }
        if present.is_some() && present != self.copied.get(name) && !job.arguments.replace {
            return Ok(Some(", which differs at the target: add --replace".to_owned()));
        }
        if job.arguments.check.is_some() {
            return Ok(Some(", which the target lacks".to_owned()));
        }
        if job.arguments.dry_run {
            return Ok(None);
        }
        match job.target.send(cmd("FUNCTION").arg("LOAD").arg(present.map(|_| "REPLACE")).arg(code)).await {
            Err(Fault::Forbidden(reason) | Fault::Refused(reason)) => Ok(Some(format!(": {reason}"))),
            other => other.map(|_| None),
        }
    }
}

/// The name in a first line such as `#!lua name=shop`.
fn name_in(code: &[u8]) -> String {
    let code = String::from_utf8_lossy(code);
    let words = code.lines().next().unwrap_or_default().split_whitespace();
    let mut names = words
        .filter_map(|word| word.split_once('='))
        .filter(|(key, _)| key.trim_start_matches(['"', '\'']).eq_ignore_ascii_case("name"));
    names.next().map(|(_, name)| name.trim_matches(['"', '\'']).to_owned()).unwrap_or_default()
}

/// For a check or a dry run.
pub(crate) async fn compare(job: &Job<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut functions = Functions::default();
    functions.update(job).await?;
    functions.add_to(report);
    Ok(())
}

pub(super) async fn libraries(server: &Server) -> Result<Libraries> {
    let mut found = Libraries::new();
    for library in list(server.send(cmd("FUNCTION").arg("LIST").arg("WITHCODE")).await?)? {
        let mut info = Info::parse(library)?;
        found.insert(info.required("library_name", text)?, info.required("library_code", bytes)?);
    }
    Ok(found)
}
