//! The Redis commands that are not supported, and why. They return `unknown command`, like a Redis that is older than
//! the command, so that clients use the same fallback as for an old Redis. ACL rules may still name them.

/// Groups of commands by their full names, and why they are not supported.
#[rustfmt::skip]
pub(super) const ABSENT: &[(&[&str], &str)] = &[
    (
        &[
            "sort", "sort_ro",
        ],
        "Their patterns read keys that no router can foresee. Use a sorted set.",
    ),
    (
        &[
            "lcs",
        ],
        "Its time grows with the product of two lengths, during which the shard's reads would wait.",
    ),
    (
        &[
            "blmovem", "lmovem",
        ],
        "LMOVE and BLMOVE move one item. For several, use a transaction or a script.",
    ),
    (
        &[
            "himport", "himport|discard", "himport|discardall", "himport|prepare", "himport|set",
        ],
        "They fill Redis's templates for hashes, which Rivermark does not have. A pipeline of HSET stores the same.",
    ),
    (
        &[
            "pfdebug", "pfselftest",
        ],
        "They test Redis's own implementation of HyperLogLogs.",
    ),
    (
        &[
            "geoadd", "geodist", "geohash", "geopos", "georadius", "georadius_ro", "georadiusbymember",
            "georadiusbymember_ro", "geosearch", "geosearchstore",
        ],
        "There are no geographical indexes.",
    ),
    (
        &[
            "arcount", "ardel", "ardelrange", "arget", "argetrange", "argrep", "arinfo", "arinsert",
            "arlastitems", "arlen", "armget", "armset", "arnext", "arop", "arring", "arscan", "arseek",
            "arset", "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks",
            "vrandmember", "vrange", "vrem", "vsetattr", "vsim",
        ],
        "There are no arrays or vector sets.",
    ),
    (
        &[
            "bf.add", "bf.card", "bf.exists", "bf.info", "bf.insert", "bf.loadchunk", "bf.madd", "bf.mexists",
            "bf.reserve", "bf.scandump", "cf.add", "cf.addnx", "cf.count", "cf.del", "cf.exists", "cf.info",
            "cf.insert", "cf.insertnx", "cf.loadchunk", "cf.mexists", "cf.reserve", "cf.scandump", "cms.incrby",
            "cms.info", "cms.initbydim", "cms.initbyprob", "cms.merge", "cms.query", "ft._list", "ft.aggregate",
            "ft.aliasadd", "ft.aliasdel", "ft.aliaslist", "ft.aliasupdate", "ft.alter", "ft.config", "ft.config|get",
            "ft.config|help", "ft.config|set", "ft.create", "ft.cursor", "ft.cursor|del", "ft.cursor|read",
            "ft.dictadd", "ft.dictdel", "ft.dictdump", "ft.dropindex", "ft.explain", "ft.explaincli", "ft.hybrid",
            "ft.info", "ft.profile", "ft.search", "ft.spellcheck", "ft.sugadd", "ft.sugdel", "ft.sugget", "ft.suglen",
            "ft.syndump", "ft.synupdate", "ft.tagvals", "json.arrappend", "json.arrindex", "json.arrinsert",
            "json.arrlen", "json.arrpop", "json.arrtrim", "json.clear", "json.debug", "json.debug|help",
            "json.debug|memory", "json.del", "json.forget", "json.get", "json.merge", "json.mget", "json.mset",
            "json.numincrby", "json.nummultby", "json.objkeys", "json.objlen", "json.resp", "json.set",
            "json.strappend", "json.strlen", "json.toggle", "json.type", "tdigest.add", "tdigest.byrank",
            "tdigest.byrevrank", "tdigest.cdf", "tdigest.create", "tdigest.info", "tdigest.max", "tdigest.merge",
            "tdigest.min", "tdigest.quantile", "tdigest.rank", "tdigest.reset", "tdigest.revrank",
            "tdigest.trimmed_mean", "topk.add", "topk.count", "topk.incrby", "topk.info", "topk.list", "topk.query",
            "topk.reserve", "ts.add", "ts.alter", "ts.create", "ts.createrule", "ts.decrby", "ts.del", "ts.deleterule",
            "ts.get", "ts.incrby", "ts.info", "ts.madd", "ts.mget", "ts.mrange", "ts.mrevrange", "ts.nrange",
            "ts.nrevrange", "ts.queryindex", "ts.querylabels", "ts.range", "ts.read", "ts.revrange",
        ],
        "These commands, which Redis 8 has as modules, are for other data types (documents, filters, \
         sketches and time series) and for search.",
    ),
    (
        &[
            "script|debug",
        ],
        "A script that waits in a debugger would stop its shard.",
    ),
    (
        &[
            "cluster|migration", "migrate", "trimslots",
        ],
        "Nodes move shards automatically (`rivermark cluster`). Use DUMP and RESTORE to copy streams between \
         clusters.",
    ),
    (
        &[
            "move", "swapdb",
        ],
        "COPY with DB, followed by DEL, does what MOVE does. SWAPDB would have to happen on all shards at the same \
         moment.",
    ),
    (
        &[
            "psync", "replconf", "sync",
        ],
        "Replicas follow a Raft log, not each other.",
    ),
    (
        &[
            "cluster|addslots", "cluster|addslotsrange", "cluster|bumpepoch", "cluster|count-failure-reports",
            "cluster|delslots", "cluster|delslotsrange", "cluster|failover", "cluster|flushslots", "cluster|forget",
            "cluster|meet", "cluster|replicate", "cluster|reset", "cluster|saveconfig", "cluster|set-config-epoch",
            "cluster|setslot",
        ],
        "The cluster places slots and replicas itself, and operators can change the placement with `rivermark cluster`.",
    ),
    (
        &[
            "sentinel|config", "sentinel|debug", "sentinel|failover", "sentinel|flushconfig", "sentinel|info-cache",
            "sentinel|is-master-down-by-addr", "sentinel|monitor", "sentinel|pending-scripts", "sentinel|remove",
            "sentinel|reset", "sentinel|set", "sentinel|simulate-failure",
        ],
        "There is nothing to monitor or to configure: the nodes elect their own leaders.",
    ),
    (
        &[
            "backup", "backup|abort", "backup|cleanup", "backup|help", "backup|list", "backup|seal", "backup|start",
            "backup|status",
        ],
        "`rivermark backup` saves the whole cluster.",
    ),
    (
        &[
            "cluster|slot-stats", "hotkeys", "hotkeys|get", "hotkeys|help", "hotkeys|reset", "hotkeys|start",
            "hotkeys|stop",
        ],
        "There are no access statistics per key or slot.",
    ),
    (
        &[
            "module|load", "module|loadex", "module|unload",
        ],
        "There is no module API.",
    ),
];
