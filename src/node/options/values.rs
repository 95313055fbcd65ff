//! From the text of each option to its field of [`Options`].
//!
//! Lives here: defaults, lists, values with a syntax of their own. Not here: bounds (`table`), relations of finished fields (`options`).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;

use super::addresses::{PORT_DEFAULT, address, is_address, with_port};
use super::machine::MemoryLimit;
use super::mistakes::{Mistake, check_bounds, conflict, wrong};
use super::settings::Setting;
use super::table::{self, ROWS, Takes};
use super::{Admin, IoChoice, Options, Refusal, RingNode, pins, units};
use crate::call::databases::Properties;
use crate::cluster::Ack;
use crate::limits;
use crate::protocol::{Protocols, http};

/// The settings of the file, the environment and the command line. Each option comes from only one of them.
pub(super) struct Values<'a>(pub Vec<&'a Setting>);

impl<'a> Values<'a> {
    /// Holds every value that was given against the bounds of its row, also where nothing reads it.
    pub(super) fn check(&self) -> Result<(), Mistake> {
        for row in ROWS.iter().filter(|row| matches!(row.takes, Takes::One(_))) {
            if let Some(text) = self.text(row.name) {
                check_bounds(row.name, text)?;
            }
            let mut given = self.all(row.name);
            if let (true, Some(first)) = (row.is_of_ring(), given.next())
                && let Some(other) = given.find(|other| *other != first)
            {
                return conflict(
                    &[row.name],
                    format!("option --{} is given as {first} and as {other}; give it once.", row.name),
                );
            }
        }
        Ok(())
    }

    /// The sentence of a mistake, with the variable or the line that caused it.
    pub(super) fn refusal(&self, mistake: Mistake) -> Refusal {
        let has_value = |setting: &Setting| {
            mistake
                .value
                .as_ref()
                .is_none_or(|value| setting.value == *value || setting.value.split(',').any(|word| word.trim() == value))
        };
        let cause = |name: &&str| {
            self.0.iter().rfind(|setting| setting.name == *name && setting.origin.is_some() && has_value(setting))
        };
        match mistake.options.iter().find_map(cause) {
            Some(setting) => setting.refusal(&mistake.sentence),
            None => Refusal::Wrong(mistake.sentence),
        }
    }

    pub(super) fn options(&self, cpus: usize) -> Result<Options, Mistake> {
        let port = self.number("port") as u16;
        let memory_mb = self.memory_mb()?;
        Ok(Options {
            cores: self.text("cores").map_or(cores_default(cpus, memory_mb), |_| self.number("cores") as u16),
            memory_mb,
            io: match self.text("io") {
                Some("io_uring" | "pump") => IoChoice::Pump,
                Some("streams") => IoChoice::Streams,
                _ => IoChoice::Auto,
            },
            port,
            redis_port: self.text("redis_port").map(|_| self.number("redis_port") as u16),
            databases: self.number("databases") as u8,
            properties: self.properties()?,
            addresses: self.addresses(port)?,
            incoming: self.networks()?,
            unix_socket: self.text("unix_socket").map(PathBuf::from),
            unix_mask: self.number("unix_mask") as u32,
            shard_ports: self.text("shard_ports").map(|_| self.number("shard_ports") as u16),
            listen_backlog: self.number("listen_backlog") as u32,
            buckets: super::ring::buckets(self),
            redundancy: self.number("redundancy") as u8,
            ringnodes: self.ringnodes()?,
            joins: self.joins()?,
            data_dir: self.text("data_dir").map(PathBuf::from),
            removal_after_s: self.number("removal_after") as u32,
            advertise: self.advertise()?,
            node_id: self.name("node_id", 1)?,
            weight: self.weight()?,
            zone: self.name("zone", 0)?,
            ack: [Ack::Live, Ack::One][self.number("ack") as usize],
            handoff_percent: self.number("handoff_memory") as u8,
            handoff_window_s: self.number("handoff_window") as u32,
            handoff_rate: self.number("handoff_rate") as u32,
            cluster_name: self.name("cluster_name", 1)?.unwrap_or_else(|| table::find("cluster_name").default.into()),
            cluster_secret_file: self.text("cluster_secret_file").map(PathBuf::from),
            item_bytes_max: self.number("max_item_size") as u32,
            conn_limit: self.number("conn_limit") as u32,
            idle_timeout_s: self.number("idle_timeout") as u32,
            evictions_disabled: self.is_set("disable_evictions"),
            protocols: [Protocols::Any, Protocols::TextOnly, Protocols::BinaryOnly][self.number("protocol") as usize],
            http: self.http()?,
            cross_node_disabled: self.is_set("disable_cross_node"),
            cas_disabled: self.is_set("disable_cas"),
            flush_disabled: self.is_set("disable_flush_all"),
            dump_disabled: self.is_set("disable_dumping"),
            watch_disabled: self.is_set("disable_watch"),
            shutdown_enabled: self.is_set("enable_shutdown"),
            admin: self.admin()?,
            slow_ms: self.number("slow_ms") as u32,
            drain_delay_s: self.number("drain_delay") as u32,
            pidfile: self.text("pidfile").map(PathBuf::from),
            daemon: self.is_set("daemon"),
            user: self.text("user").map(String::from),
            lock_memory: self.is_set("lock_memory"),
            core_dumps: self.is_set("enable_coredumps"),
            tuning_hint_disabled: self.is_set("disable_tuning_hint"),
            verbosity: self.count("verbose"),
            requests_per_event: self.number("max_reqs_per_event") as u32,
            delimiter: self.delimiter()?,
            detail: self.text("delimiter").is_some(),
            notices: self.notices(),
            remarks: Vec::new(),
        })
    }

    /// UDP beside TCP is left out with a sentence: clients that need it alone are few, start lines that name it are many.
    pub(super) fn check_udp(&self, options: &mut Options) -> Result<(), Mistake> {
        let port = self.number("udp_port");
        if port == 0 {
            return Ok(());
        }
        let asks_for_no_tcp = self.text("port").is_some() && options.addresses.iter().all(|address| address.port() == 0);
        if asks_for_no_tcp && options.unix_socket.is_none() {
            return conflict(
                &["udp_port", "port"],
                format!("option --udp_port {port} with --port 0 asks for UDP alone, which is not supported; give a --port."),
            );
        }
        options.remarks.push(format!("UDP is not supported: --udp_port {port} has no effect"));
        Ok(())
    }

    pub(super) fn all(&self, name: &str) -> impl DoubleEndedIterator<Item = &'a str> {
        self.0.iter().copied().filter(move |setting| setting.name == name).map(|setting| setting.value.as_str())
    }

    /// The last value given, `-o` included.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.all(name).next_back()
    }

    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.all(name).flat_map(|value| value.split(',')).map(str::trim).filter(|value| !value.is_empty()).collect()
    }

    /// How often a switch was given since it was last turned off.
    fn count(&self, name: &str) -> u8 {
        self.all(name).rev().map_while(|value| value.parse().ok().filter(|count| *count > 0)).fold(0, u8::saturating_add)
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        self.count(name) > 0
    }

    /// The value of an option that `check` let pass, or its default; 0 for one that has none.
    pub(super) fn number(&self, name: &str) -> u64 {
        let row = table::find(name);
        row.read(self.text(name).unwrap_or(row.default)).unwrap_or(0)
    }

    fn memory_mb(&self) -> Result<u64, Mistake> {
        let Some(percent) = self.text("memory_size").and_then(units::percent) else { return Ok(self.number("memory_size")) };
        match MemoryLimit::read() {
            Some(limit) => Ok((limit.bytes as u64 >> 20) * percent / 100),
            None => conflict(
                &["memory_size"],
                format!("option --memory_size is {percent}%, but /proc/meminfo cannot be read; give a size, such as 512m."),
            ),
        }
    }

    fn http(&self) -> Result<http::Rules, Mistake> {
        let mut hosts = Vec::new();
        for word in self.list("http_host") {
            match http::parse_host(word.as_bytes()) {
                Some(name) if name.len() == word.len() => hosts.push(word.to_string()),
                _ => return Err(wrong("http_host", word)),
            }
        }
        Ok(http::Rules {
            mode: [http::Mode::On, http::Mode::ReadOnly, http::Mode::Off][self.number("http") as usize],
            miss: [http::Miss::NoContent, http::Miss::NotFound][self.number("http_miss") as usize],
            hosts,
            max_age: self.number("http_max_age") == 1,
        })
    }

    /// `1=together,keep,2=keep`: a word without a number belongs to the last one.
    fn properties(&self) -> Result<Vec<(u8, Properties)>, Mistake> {
        let mut all: BTreeMap<u8, Properties> = BTreeMap::new();
        let (mut last, databases) = (None, self.number("databases"));
        for word in self.list("database") {
            let how = match word.split_once('=').filter(|_| !pins::is_word(word)) {
                Some((number, how)) => {
                    last = Some((number.parse::<u8>().map_err(|_| wrong("database", word))?, word));
                    how
                }
                None => word,
            };
            let (number, numbered) = last.ok_or_else(|| wrong("database", word))?;
            let properties = all.entry(number).or_default();
            match how {
                "together" => properties.is_together = true,
                "keep" => properties.is_kept = true,
                _ if pins::is_word(how) || how == super::ordered::WORD => {}
                _ => return Err(wrong("database", word)),
            }
            if u64::from(number) >= databases {
                let sentence = format!(
                    "option --database names database {number}, and --databases {databases} ends at {}; give a smaller number, or more databases.",
                    databases - 1
                );
                return Err(Mistake { sentence, ..wrong("database", numbered) });
            }
        }
        Ok(all.into_iter().filter(|(_, how)| *how != Properties::default()).collect())
    }

    fn delimiter(&self) -> Result<char, Mistake> {
        let text = self.text("delimiter").unwrap_or(table::find("delimiter").default);
        let mut characters = text.chars();
        match (characters.next(), characters.next()) {
            (Some(delimiter), None) => Ok(delimiter),
            _ => Err(wrong("delimiter", text)),
        }
    }

    /// Where to listen. A unix socket alone turns TCP off, as in memcached, where nothing asks for TCP.
    fn addresses(&self, port: u16) -> Result<Vec<SocketAddr>, Mistake> {
        let words = self.list("ip");
        let asks_for_tcp = ["ip", "port", "shard_ports"].iter().any(|name| self.text(name).is_some());
        if self.text("unix_socket").is_some() && !asks_for_tcp {
            return Ok(Vec::new());
        }
        if words.is_empty() {
            return match self.text("ip") {
                Some(text) => Err(wrong("ip", text)),
                None => Ok(vec![SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))]),
            };
        }
        let mut addresses = Vec::new();
        for word in words {
            let address = address(super::tls::split_mark(word).1, port).ok_or_else(|| wrong("ip", word))?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        Ok(addresses)
    }

    fn admin(&self) -> Result<Admin, Mistake> {
        let text = self.text("admin_ip").unwrap_or(table::find("admin_ip").default);
        let ip: IpAddr = text.trim_matches(['[', ']']).parse().map_err(|_| wrong("admin_ip", text))?;
        let admin = Admin {
            address: SocketAddr::new(ip, self.number("admin_port") as u16),
            port_given: self.text("admin_port").is_some(),
            token_file: self.text("admin_token_file").map(PathBuf::from),
            shows_keys: self.is_set("admin_keys"),
            metrics_compat: self.number("metrics_compat") == 0,
        };
        if !ip.is_loopback() && admin.token_file.is_none() && admin.address.port() != 0 {
            return conflict(
                &["admin_ip"],
                format!(
                    "option --admin_ip {ip} is not loopback, and there is no --admin_token_file; give one, or listen on 127.0.0.1."
                ),
            );
        }
        Ok(admin)
    }

    fn networks(&self) -> Result<Vec<IpNet>, Mistake> {
        let mut words = self.list("incoming_ip");
        if words.is_empty() {
            if let Some(text) = self.text("incoming_ip") {
                return Err(wrong("incoming_ip", text));
            }
            words = PRIVATE_NETWORKS.to_vec();
        }
        let network = |word: &str| word.parse::<IpNet>().ok().or_else(|| word.parse::<IpAddr>().ok().map(IpNet::from));
        words.into_iter().map(|word| network(word).ok_or_else(|| wrong("incoming_ip", word))).collect()
    }

    fn ringnodes(&self) -> Result<Vec<RingNode>, Mistake> {
        let words = self.list("ringnode");
        words.into_iter().map(|word| ring_node(word).ok_or_else(|| wrong("ringnode", word))).collect()
    }

    fn joins(&self) -> Result<Vec<String>, Mistake> {
        let seed = |word: &str| is_address(word).then(|| with_port(word, PORT_DEFAULT)).ok_or_else(|| wrong("join", word));
        self.list("join").into_iter().map(seed).collect()
    }

    fn weight(&self) -> Result<Option<u32>, Mistake> {
        let given = self.text("weight").map(|_| self.number("weight") as u32);
        match (self.is_set("front"), given) {
            (true, Some(1..)) => conflict(
                &["weight", "front"],
                "option --front means --weight 0, but another weight is given; remove one of them.".into(),
            ),
            (true, _) => Ok(Some(0)),
            (false, given) => Ok(given),
        }
    }

    fn advertise(&self) -> Result<Option<String>, Mistake> {
        let Some(word) = self.text("advertise") else { return Ok(None) };
        // Without a port it is this node's own, which is known when it listens.
        if is_address(word) { Ok(Some(word.into())) } else { Err(wrong("advertise", word)) }
    }

    fn name(&self, option: &str, bytes_min: usize) -> Result<Option<String>, Mistake> {
        match self.text(option) {
            Some(text) if !is_name(text) || text.len() < bytes_min => Err(wrong(option, text)),
            text => Ok(text.map(String::from)),
        }
    }

    /// The given options that have no effect, as they were typed.
    fn notices(&self) -> Vec<String> {
        let inert = ["max_reqs_per_event", "slab_min_size", "slab_growth_factor", "napi_ids"];
        let options = inert.iter().filter(|name| self.text(name).is_some()).map(|name| format!("--{name}"));
        let pages = self.is_set("enable_largepages").then(|| "--enable_largepages".to_string());
        let extended = self.all("extended").map(|name| format!("-o {name}"));
        options.chain(pages).chain(extended).collect()
    }
}

/// The default of `--cores`: all CPUs, as far as each has a MB.
pub(in crate::node) fn cores_default(cpus: usize, memory_mb: u64) -> u16 {
    cpus.clamp(1, limits::CORES_MAX).min(memory_mb.max(limits::MEMORY_MB_MIN) as usize) as u16
}

/// Loopback and private ranges: RFC 1918, RFC 4193, RFC 3927 and RFC 4291 link-local.
pub(super) const PRIVATE_NETWORKS: &[&str] =
    &["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "169.254.0.0/16", "::1/128", "fc00::/7", "fe80::/10"];

/// A word of `--ringnode`: an address, then `/key=value` for what that node was started with.
fn ring_node(word: &str) -> Option<RingNode> {
    let mut parts = word.split('/');
    let address = parts.next().filter(|address| is_address(address))?;
    let address = with_port(address, PORT_DEFAULT);
    let mut node = RingNode { address, weight: 1, zone: String::new(), id: None };
    for part in parts {
        match part.split_once('=')? {
            ("weight", text) => node.weight = table::find("weight").bounds.read(text)? as u32,
            ("zone", text) if is_name(text) => node.zone = text.into(),
            ("id", text) if is_name(text) && !text.is_empty() => node.id = Some(text.into()),
            _ => return None,
        }
    }
    Some(node)
}

/// Whether a text is the name of a node, a zone or a cluster.
fn is_name(text: &str) -> bool {
    text.len() <= 255 && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',' && byte != b'/')
}
