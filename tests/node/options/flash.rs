//! The options of the flash tier, and memcached's `-o ext_*`.

use pbcache::node::options::{Config, Refusal};

fn parse(line: &str) -> Result<Config, Refusal> {
    Config::parse(std::iter::once("pbcache").chain(line.split_whitespace()).map(String::from), 2)
}

/// The options of the tier are private, so they are read from the debug text.
#[track_caller]
fn has(line: &str, part: &str) {
    let text = format!("{:?}", parse(line).unwrap());
    assert!(text.contains(part), "{line}: {text}");
}

#[track_caller]
fn refused(line: &str, sentence: &str) {
    assert_eq!(parse(line), Err(Refusal::Wrong(sentence.into())), "{line}");
}

#[test]
fn a_size_has_a_unit_in_any_spelling() {
    for size in ["1024g", "1024G", "1024GB", "1024GiB", "1048576m", "1t", "1TB", "1Ti"] {
        has(&format!("--flash /a:b/f:{size}"), r#"path: "/a:b/f", size_bytes: 1099511627776, replaces_foreign: false"#);
    }
    refused("--flash /f:100", "option --flash /f:100 has a size without a unit; add m, g or t, such as /f:100g.");
    for value in ["/f", "/f:", ":1g", "/f:1.5g", "/f:1x", "/f:99999999999t", ""] {
        let Err(Refusal::Wrong(sentence)) = parse(&format!("--flash={value}")) else { panic!("{value} is accepted") };
        assert!(sentence.starts_with(&format!("option --flash has the value '{value}'; expected a file and its size")));
    }
}

#[test]
fn files_are_listed_or_lie_in_the_data_folder() {
    assert_eq!(parse("--flash /a:1g,/b:2g").unwrap(), parse("--flash /a:1g --flash /b:2g").unwrap());
    assert_eq!(parse("--data_dir /d --flash 1g").unwrap(), parse("--data_dir /d --flash /d/flash:1g").unwrap());
    refused("--flash 1g", "option --flash 1g names no file; give PATH:1g, or a --data_dir.");
}

#[test]
fn tuning_needs_a_tier() {
    for (name, value) in [("flash_write_mb", "5"), ("flash_compression", "lz4"), ("flash_value_min", "512")] {
        refused(
            &format!("--{name} {value}"),
            &format!("option --{name} has no effect without --flash; give --flash PATH:SIZE."),
        );
    }
    assert_eq!(parse("--flash_write_mb 0 --flash_compression none"), parse(""));
    assert_eq!(parse("-o ext_item_size=512").unwrap().options.notices, ["-o ext_item_size"]);
}

#[test]
fn a_start_line_of_extstore_gives_a_tier() {
    for bucket in ["", ":default", ":compact", ":lowttl", ":chunked", ":coldcompact", ":old"] {
        has(&format!("-o ext_path=/e:64M{bucket}"), r#"path: "/e", size_bytes: 67108864, replaces_foreign: true"#);
    }
    has("-o ext_path=/e:1g,ext_item_size=512,ext_path=/f:1g", r#"replaces_foreign: true }, FlashFile { path: "/f""#);
    has("--cores 4 -o ext_path=/e:64m", "size_bytes: 83886080");
    has("-o ext_path=/e:1g,ext_item_size=512", "value_bytes_min: 512");
    let inert = "ext_item_age=60,ext_low_ttl=60,ext_page_size=8,ext_wbuf_size=2,ext_threads=4,ext_io_depth=1,ext_recache_rate=0,\
        ext_compact_under=1,ext_drop_under=1,ext_max_sleep=100000,ext_max_frag=0,ext_drop_unread";
    assert_eq!(parse(&format!("-o ext_path=/e:1g,{inert}")).unwrap().options.notices.len(), 12);
    for value in ["", "/e", "/e:64", "64m", "/e:64m:warm"] {
        let sentence =
            format!("option -o ext_path has the value '{value}'; expected FILE:SIZE, such as /mnt/ssd/extstore:100g.");
        refused(&format!("-o ext_path={value}"), &sentence);
    }
}

#[test]
fn the_command_line_replaces_the_files_of_a_configuration() {
    let path = format!("{}/flash-{}.conf", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, "-o ext_path=/e:1G\nflash_compression lz4\n").unwrap();
    has(&format!("--config {path}"), "replaces_foreign: true }], write_bytes_per_s: 0, is_compressed: true");
    assert_eq!(parse(&format!("--config {path} --flash /f:1g")), parse("--flash /f:1g --flash_compression lz4"));
    std::fs::write(&path, "port 1\nflash /f:100\n").unwrap();
    let sentence = "option --flash /f:100 has a size without a unit; add m, g or t, such as /f:100g.";
    refused(&format!("--config {path}"), &format!("{path}, line 2: {sentence}"));
    std::fs::remove_file(path).unwrap();
}
