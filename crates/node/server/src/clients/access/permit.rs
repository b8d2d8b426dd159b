//! Permission checks for a request that blocks and is retried. Each attempt is checked against the user's current
//! permissions. A COPY is checked again once it is known what it carries.

use std::sync::Arc;

use rivermark_protocol::commands::CommandSpec;
use rivermark_protocol::{ReplyError, Request};
use rivermark_types::DatabaseIndex;

use super::accounts::Principal;
use super::control::Access;
use super::denied::denied;
use super::log::Context;
use crate::clients::Client;

/// A request that was allowed when it was dispatched.
#[derive(Debug)]
pub struct Permit {
    account: Arc<Principal>,
    spec: &'static CommandSpec,
    request: Request,
    database: DatabaseIndex,
}

impl Permit {
    pub fn new(
        account: &Arc<Principal>,
        spec: &'static CommandSpec,
        request: &Request,
        database: DatabaseIndex,
    ) -> Self {
        Self { account: Arc::clone(account), spec, request: request.clone(), database }
    }

    /// Whether this COPY would also be allowed with another destination in the same database.
    ///
    /// # Errors
    /// The user lacks the permission. The attempt has been recorded in the ACL log.
    pub fn check_destination(
        &self,
        name: &[u8],
        access: &Access,
        client: &Client,
        context: Context,
    ) -> Result<(), ReplyError> {
        let mut words: Vec<_> = (0..self.request.len()).filter_map(|index| self.request.get(index)).collect();
        words[2] = name;
        self.check(&self.account, &Request::from_arguments(words), access, client, context)
    }

    /// Whether the request is still allowed.
    ///
    /// # Errors
    /// The user has lost the permission, or was deleted.
    pub fn renew(&self, access: &Access, client: &Client) -> Result<(), ReplyError> {
        let accounts = access.accounts();
        let account = accounts.current(&self.account).ok_or(ReplyError::AuthenticationRequired)?;
        self.check(account, &self.request, access, client, Context::TopLevel)
    }

    fn check(
        &self,
        account: &Principal,
        request: &Request,
        access: &Access,
        client: &Client,
        context: Context,
    ) -> Result<(), ReplyError> {
        account.permissions().check(self.spec, request, self.database).map_err(|denial| {
            access.record_denial(client, account, self.spec, request, denial, context);
            denied(denial, account, self.spec)
        })
    }
}
