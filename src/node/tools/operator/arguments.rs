//! The command line of `pbcache ring`. Parser, help, man page and completions come from one table of orders.
//!
//! Lives here: orders, options, their descriptions. Not here: sending an order (`operator`), the bounds of its numbers (`ring::orders`).

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, Command, ValueHint, value_parser};

use crate::node::options::Refusal;
use crate::node::options::environment::Environment;
use crate::node::tools::usage;

/// A command line that has been read.
pub(super) struct Arguments {
    /// The order and its arguments, as the node gets them.
    pub order: Vec<String>,
    pub node: String,
    pub cluster_name: String,
    pub secret_file: Option<PathBuf>,
    /// Of `copy`.
    pub login_file: Option<PathBuf>,
    pub is_forced: bool,
    pub is_plan: bool,
    pub is_json: bool,
}

impl Arguments {
    pub fn parse(words: &[String]) -> Result<Self, Refusal> {
        let (options, mut order) = separate(words)?;
        let wants_help = order.first().is_some_and(|word| word == "help");
        let row = ORDERS.iter().find(|row| order.get(usize::from(wants_help)).is_some_and(|word| word == row.name()));
        let mut line = vec!["ring"];
        if wants_help || words.is_empty() || words.iter().any(|word| word == "--help" || word == "-h") {
            line.extend(row.map(Order::name).into_iter().chain(["--help"]));
        } else {
            line.extend(options.iter().chain(order.first()).map(String::as_str));
            line.extend(["--"].into_iter().chain(order.iter().skip(1).map(String::as_str)));
        }
        let hint = row.map_or("see `pbcache ring --help`".into(), |row| format!("usage: pbcache ring {}", row.usage));
        let matches = command().try_get_matches_from(line).map_err(|error| usage::refusal(&error, &hint))?;
        let is_only = matches.get_flag("only");
        match (row.is_some_and(|row| row.name() == "pin"), matches.get_one::<String>("to")) {
            (true, Some(to)) => {
                order.extend(["--to", to.as_str()].into_iter().chain(is_only.then_some("--only")).map(String::from))
            }
            (true, None) => return Err(Refusal::Wrong(format!("pin needs --to with nodes or zone=NAME; {hint}"))),
            (false, to) if to.is_some() || is_only => {
                return Err(Refusal::Wrong(format!("only pin takes --to and --only; {hint}")));
            }
            (false, _) => {}
        }
        // The node splits an order at white space.
        if let Some(word) = order.iter().find(|word| word.split_whitespace().count() != 1) {
            return Err(Refusal::Wrong(format!("'{word}' is empty or has spaces; {hint}")));
        }
        let value = |name| matches.get_one::<String>(name).cloned();
        // In a node's container, the command thus needs no options.
        let environment = Environment::of_process();
        let shared_with_node = |name| match matches.value_source(name) {
            Some(ValueSource::CommandLine) => Ok(value(name)),
            _ => environment.value(name).map(|text| text.map(String::from).or_else(|| value(name))),
        };
        let names_node = matches!(&order[..], [name, _] if name == "status" || name == "log");
        Ok(Self {
            node: if names_node { order.pop() } else { value("node") }.unwrap_or_default(),
            order,
            cluster_name: shared_with_node("cluster_name")?.unwrap_or_default(),
            secret_file: shared_with_node("cluster_secret_file")?.map(PathBuf::from),
            login_file: value("login_file").map(PathBuf::from),
            is_forced: matches.get_flag("force"),
            is_plan: matches.get_flag("plan"),
            is_json: matches.get_flag("json"),
        })
    }
}

/// The options in the parser's spelling, and the other words. The parser alone would take a zone or node named `-a` for an option.
fn separate(words: &[String]) -> Result<(Vec<String>, Vec<String>), Refusal> {
    let (mut options, mut others) = (Vec::new(), Vec::new());
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let Some(option) = word.strip_prefix("--") else {
            others.push(word.into());
            continue;
        };
        let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
        let name = name.replace('-', "_");
        let value = match options_with_values().iter().any(|option| option.get_id() == name.as_str()) {
            true => Some(value.or_else(|| words.next()).ok_or_else(|| Refusal::Wrong(format!("{word} needs a value")))?),
            false => value.filter(|value| !["true", "yes", "on", "1"].contains(&value.to_ascii_lowercase().as_str())),
        };
        options.push(value.map_or(format!("--{name}"), |value| format!("--{name}={value}")));
    }
    Ok((options, others))
}

pub(in crate::node::tools) fn command() -> Command {
    let orders: String = ORDERS.iter().map(|order| format!("  {:<30}{}\n", order.usage, order.summary)).collect();
    let switches = [
        usage::switch("plan", "Show a change's transfers, duration and risks, and change nothing."),
        usage::switch("force", "Make a change in spite of its risks."),
        usage::switch("only", "For pin: let no other node store the keys."),
        usage::switch("json", "Print JSON."),
    ];
    let detail = "You can send a command to any node of the ring. `pbcache ring COMMAND --help` describes one command.";
    usage::command("ring", "pbcache ring COMMAND [OPTIONS]", "Show or change the ring of a running node.", detail)
        .help_template(format!("usage: {{usage}}\n\n{{before-help}}Commands:\n{orders}\nOptions:\n{{options}}{{after-help}}"))
        .after_help("Exit codes: 0 success, 1 refused or timed out, 2 unreachable or wrong arguments.")
        .args(options_with_values().into_iter().chain(switches).map(|option| option.global(true)))
        .subcommands(ORDERS.iter().map(Order::command))
        .subcommand_required(true)
        .disable_help_subcommand(true)
}

fn options_with_values() -> [Arg; 5] {
    let option =
        |name: &'static str, value: &'static str, hint: ValueHint| Arg::new(name).long(name).value_name(value).value_hint(hint);
    [
        option("node", "HOST[:PORT]", ValueHint::Hostname)
            .default_value("127.0.0.1:11211")
            .help("The node that gets the command."),
        option("cluster_name", "NAME", ValueHint::Other)
            .default_value("pbcache")
            .help("The ring's name. Also PBCACHE_CLUSTER_NAME."),
        option("cluster_secret_file", "FILE", ValueHint::FilePath)
            .help("File with the ring's secret. Also PBCACHE_CLUSTER_SECRET_FILE."),
        option("login_file", "FILE", ValueHint::FilePath)
            .help("For copy: file with NAME:PASSWORD, if the nodes require a login."),
        option("to", "NODE,..|zone=NAME", ValueHint::Other).help("For pin: the nodes that hold the keys."),
    ]
}

struct Order {
    /// The name, then the arguments; optional ones in brackets.
    usage: &'static str,
    summary: &'static str,
    detail: &'static str,
}

impl Order {
    fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or_default()
    }

    /// The parser only counts `[ID] N`; the node decides by their number which is which.
    fn command(&self) -> Command {
        let names = || self.usage.split(' ').skip(1);
        let required_count = names().filter(|name| !name.starts_with('[')).count();
        let argument = |name: &'static str| match name {
            "settled|ready" => Arg::new(name).value_parser(["settled", "ready"]),
            "KIND" => Arg::new(name).value_parser(["key", "partition", "database"]),
            "[recover]" => Arg::new("recover").value_parser(["recover"]),
            "FROM" | "TO" => Arg::new(name).value_parser(value_parser!(u64)),
            "[SECONDS]" => Arg::new("SECONDS").value_parser(value_parser!(u64)),
            _ => Arg::new(name.trim_matches(['[', ']'])).value_hint(ValueHint::Other),
        };
        usage::command(self.name(), &format!("pbcache ring {}", self.usage), self.summary, self.detail)
            .args(names().enumerate().map(|(index, name)| argument(name).required(index < required_count)))
    }
}

const ORDERS: &[Order] = &[
    Order {
        usage: "status [HOST]",
        summary: "Show the nodes and the change in progress.",
        detail: "The column `owed` counts the hints: missed writes that other nodes keep for a node. HOST is short for --node HOST.",
    },
    Order {
        usage: "log [HOST]",
        summary: "Show the latest changes of the ring.",
        detail: "A node knows the changes since its own start. HOST is short for --node HOST.",
    },
    Order {
        usage: "wait settled|ready [SECONDS]",
        summary: "Wait for a settled ring or a ready node.",
        detail: "A ring is settled when all members are up, none lacks data and no change is in progress; only then stop the next node. \
                 A node is ready when it has its share of the items and no member refuses it. The wait times out after SECONDS, 60 by default.",
    },
    Order {
        usage: "leave [ID]",
        summary: "Move a node's items to the others, then stop it.",
        detail: "Without ID, the node of --node leaves.",
    },
    Order {
        usage: "shrink NAME FROM TO [SECONDS]",
        summary: "Retire the last of numbered nodes, one by one.",
        detail: "The ids are NAME and a number from 0, as in a StatefulSet: `shrink cache- 5 3` retires cache-4 and cache-3, and waits until the \
                 ring is settled, for SECONDS, 60 by default. Unless FROM exceeds TO, it also succeeds if no node answers.",
    },
    Order {
        usage: "remove ID",
        summary: "Remove a node that is permanently down.",
        detail: "Items without a replica on another node are lost. For a running node, use `leave`.",
    },
    Order {
        usage: "weight [ID] N",
        summary: "Set a node's relative share of the keys.",
        detail: "With one replica, the node gets N times as many keys as a node of weight 1. Without ID, the node of --node changes.",
    },
    Order {
        usage: "zone [ID] NAME",
        summary: "Set a node's failure zone; - for none.",
        detail: "The replicas of an item go to different zones where possible. Without ID, the node of --node changes.",
    },
    Order {
        usage: "redundancy N",
        summary: "Set the number of replicas of each item.",
        detail: "The new replication factor applies once all new replicas exist.",
    },
    Order {
        usage: "pin KIND WHICH",
        summary: "Keep keys on the nodes of --to.",
        detail: "KIND WHICH is `key K`, `partition A-B` (0 to 4095) or `database N`. A key's pin covers all keys with its hash tag. Other nodes \
                 hold further and temporary replicas, unless --only is given. A database must be started as `pinned` or `together`.",
    },
    Order {
        usage: "unpin KIND WHICH",
        summary: "Return pinned keys to their usual nodes.",
        detail: "KIND WHICH is as for `pin`.",
    },
    Order {
        usage: "pins",
        summary: "List the pins.",
        detail: "If two pins share a bucket, the one that is listed first applies.",
    },
    Order {
        usage: "ordered [recover]",
        summary: "List the ordered groups, or recover lost ones.",
        detail: "`recover` restarts each group that has lost its quorum from its most advanced replica. Acknowledged writes may then be \
                 missing, and a lock may have two owners. The command needs --force while a member is unreachable. See --plan first.",
    },
    Order {
        usage: "set NAME VALUE",
        summary: "Change a setting of the ring, or add a database.",
        detail: "NAME is `maxmemory-policy`, `minority` or `conflicts`, and VALUE as for that option, or `default` for each node's own. \
                 `set database N=together,keep` or `N=ordered` adds a database that has no keys and no clients. Afterwards, releases before \
                 0.10.26 cannot be members.",
    },
    Order {
        usage: "settings",
        summary: "List the settings that decide on loss.",
        detail: "Each comes from the ring, or from the options of the node that is asked. Defaults are left out.",
    },
    Order {
        usage: "pace N",
        summary: "Limit the speed of transfers between nodes.",
        detail: "N is items per second and core: 0 for no limit, `default` for each node's --handoff_rate.",
    },
    Order {
        usage: "cancel [ID]",
        summary: "Cancel the change in progress.",
        detail: "With ID, cancel the change of that node.",
    },
    Order {
        usage: "copy HOST",
        summary: "Copy the keys of another ring into this ring.",
        detail: "HOST, with an optional port, is a node of the other ring, of any release. All types and databases are copied, and existing \
                 keys keep their values. The other ring must be settled, unless --force is given. There is no --plan.",
    },
];
