//! The commands of a batch, decoded once for estimates and for apply.

use rivermark_commands::command::Route;
use rivermark_commands::{Batch, Command};

static DEFAULT_ROUTE: Route = Route { slot_epoch: 0, receivers: Vec::new() };

pub(crate) struct DecodedBatch<'a> {
    pub batch: &'a Batch,
    /// Those of all parts.
    pub commands: Vec<Command>,
    /// Ends with the last command that has a prefix. So it is empty in a shard whose slots have never changed.
    routes: Vec<Route>,
    pub has_migration: bool,
}

impl<'a> DecodedBatch<'a> {
    /// # Panics
    /// If a part cannot be decoded.
    pub fn new(batch: &'a Batch) -> Self {
        // Every command takes at least one byte, so a wrong count cannot reserve more items than the part has bytes.
        let count = batch.parts.iter().map(|part| part.commands.len().min(part.count as usize)).sum();
        let (mut commands, mut routes, mut has_migration) = (Vec::with_capacity(count), Vec::new(), false);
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
                commands.push(command);
            }
        }
        Self { batch, commands, routes, has_migration }
    }

    pub fn route(&self, index: usize) -> &Route {
        self.routes.get(index).unwrap_or(&DEFAULT_ROUTE)
    }

    /// The commands, unless none of them is a step of a migration.
    pub fn with_migration(&self) -> &[Command] {
        if self.has_migration { &self.commands } else { &[] }
    }
}
