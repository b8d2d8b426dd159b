//! Which names in the status and the metrics a user may see: those that a page of the console would show to that user.

use rivermark_inspect::Visibility;
use rivermark_inspect::status::Name;
use rivermark_inspect::usage::UsageRequest;
use rivermark_protocol::commands::parsed::Topic;
use rivermark_protocol::commands::table;
use rivermark_server::clients::access::Principal;
use rivermark_types::DatabaseIndex;

/// The commands behind the pages that list users: those of users, of clients, of usage and of refused commands.
const LISTS_OF_USERS: [&str; 4] = ["acl|list", "client|list", UsageRequest::COMMAND, "acl|log"];

pub(super) fn may_see(account: &Principal, name: &Name) -> bool {
    let permissions = account.permissions();
    let may = |command| account.may(command, DatabaseIndex::default(), b"");
    let mut commands_on_keys = Visibility::ALL.into_iter().map(Visibility::command);
    match name {
        // Such a user can give itself every other permission.
        _ if permissions.is_unrestricted() => true,
        Name::Key { database, name } => {
            let database = u8::try_from(*database).ok().and_then(DatabaseIndex::new);
            database
                .is_some_and(|database| commands_on_keys.any(|command| account.may(command, database, name)))
        }
        Name::AnyKey => commands_on_keys
            .filter_map(|command| table::find_full(command.as_bytes()))
            .any(|spec| permissions.keys_for(spec).is_all()),
        Name::Channel(name) => may("pubsub|channels") && permissions.may_receive(Topic::Channel, name),
        Name::User(name) => name == account.name() || LISTS_OF_USERS.into_iter().any(may),
        // ACL LOG has the keys, channels and users of all refused commands.
        Name::Any => may("acl|log") && may_see(account, &Name::AnyKey),
    }
}
