//! The commands of a batch, decoded once for estimates and for apply.

use rivermark_commands::command::Route;
use rivermark_commands::{Batch, Command};

static DEFAULT_ROUTE: Route = Route { slot_epoch: 0, receivers: Vec::new() };

pub(crate) struct DecodedBatch<'a> {
    pub batch: &'a Batch,
    /// The commands of all parts.
    pub commands: Vec<Command>,
    /// Ends with the last command that has a prefix. So it is empty in a shard whose slots have never changed.
    routes: Vec<Route>,
    pub has_migration: bool,
    /// Whether any command is or has a script, or was one.
    pub has_scripts: bool,
}

impl<'a> DecodedBatch<'a> {
    /// # Panics
    /// If a part cannot be decoded.
    pub fn new(batch: &'a Batch) -> Self {
        // Every command takes at least one byte, so a wrong count cannot reserve more items than the part has bytes.
        let count = batch.parts.iter().map(|part| part.commands.len().min(part.count as usize)).sum();
        let mut commands = Vec::with_capacity(count);
        let mut routes = Vec::new();
        let mut has_migration = false;
        let mut has_scripts = false;
        for part in &batch.parts {
            let mut iter = part.iter();
            while let Some(command) = iter.next() {
                let command = command.expect("the leader checked the part before proposing it");
                if let Some(route) = iter.take_route() {
                    routes.reserve(count - routes.len());
                    routes.resize_with(commands.len(), Route::default);
                    routes.push(route);
                }
                has_migration |= matches!(command, Command::Migration(_));
                has_scripts |= command.has_script() || matches!(command, Command::Evaluated(_));
                commands.push(command);
            }
        }
        Self { batch, commands, routes, has_migration, has_scripts }
    }

    pub fn route(&self, index: usize) -> &Route {
        self.routes.get(index).unwrap_or(&DEFAULT_ROUTE)
    }

    /// Whether it has a script that was not run for this position of the machine.
    pub fn is_misplaced(&self, position: u64) -> bool {
        let is_misplaced = |command: &Command| {
            command.has_script() || matches!(command, Command::Evaluated(it) if it.position != position)
        };
        self.has_scripts && self.commands.iter().any(is_misplaced)
    }

    /// The commands, unless none of them is a step of a migration.
    pub fn with_migration(&self) -> &[Command] {
        if self.has_migration { &self.commands } else { &[] }
    }
}
