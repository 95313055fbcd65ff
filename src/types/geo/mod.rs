//! Places on the earth: a sorted set whose scores are geohashes.
//!
//! ```text
//!   GEOADD sicily 13.361389 38.115556 Palermo   -->   ZADD sicily 3479099956230698 Palermo
//! ```
//!
//! Lives here: the rows, and the commands on single members. Not here: coordinates and cells (`point`), searches (`search`).

mod point;
mod search;

use self::point::Point;
use self::search::Syntax;
use super::collection::View;
use super::zset::ranking::{Ranked as _, Ranking};
use super::zset::{see, zadd};
use crate::call::definition::{Definition, Group};
use crate::call::movable::Movable;
use crate::call::{Answer, Done, Fault, Protocol, Work, flag, print_long_double};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    Group::Geo.command("geoadd", -5, GROWS, geoadd).key(1, "RW update")
        .syntax("key [NX|XX] [CH] (longitude latitude member)...").doc("3.2.0", "Adds members with their places."),
    Group::Geo.command("geopos", -2, flag::READONLY, geopos).key(1, "RO access")
        .syntax("key [member...]").doc("3.2.0", "Shows the longitudes and latitudes of members."),
    Group::Geo.command("geohash", -2, flag::READONLY, geohash).key(1, "RO access")
        .syntax("key [member...]").doc("3.2.0", "Shows the places of members as geohash texts."),
    Group::Geo.command("geodist", -4, flag::READONLY, geodist).key(1, "RO access")
        .syntax("key member1 member2 [M|KM|FT|MI]").doc("3.2.0", "Shows the distance between two members."),
    Group::Geo.command("geosearch", -7, flag::READONLY, |work, words| search::run(work, words, Syntax::Search))
        .key(1, "RO access")
        .syntax("key (FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius unit|BYBOX width height unit) \
                 [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]")
        .doc("6.2.0", "Shows the members within a circle or a box."),
    Group::Geo.command("geosearchstore", -8, GROWS, |work, words| search::run(work, words, Syntax::SearchStore))
        .key(1, "OW update").key(2, "RO access")
        .syntax("destination source (FROMMEMBER member|FROMLONLAT longitude latitude) \
                 (BYRADIUS radius unit|BYBOX width height unit) [ASC|DESC] [COUNT count [ANY]] [STOREDIST]")
        .doc("6.2.0", "Keeps the members within a circle or a box as another sorted set."),
    Group::Geo.command("georadius", -6, GROWS, |work, words| search::run(work, words, Syntax::Radius { may_store: true }))
        .key(1, "RO access").movable_keys(Movable::GeoStore, "OW update")
        .syntax("key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] \
                 [STORE key|STOREDIST key]")
        .doc("3.2.0", "Shows or keeps the members near a place."),
    Group::Geo.command("georadius_ro", -6, flag::READONLY, |work, words| search::run(work, words, Syntax::Radius { may_store: false }))
        .key(1, "RO access")
        .syntax("key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]")
        .doc("3.2.10", "Shows the members near a place."),
    Group::Geo.command("georadiusbymember", -5, GROWS, |work, words| search::run(work, words, Syntax::ByMember { may_store: true }))
        .key(1, "RO access").movable_keys(Movable::GeoStore, "OW update")
        .syntax("key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] \
                 [STORE key|STOREDIST key]")
        .doc("3.2.0", "Shows or keeps the members near a member."),
    Group::Geo.command("georadiusbymember_ro", -5, flag::READONLY, |work, words| search::run(work, words, Syntax::ByMember { may_store: false }))
        .key(1, "RO access")
        .syntax("key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]")
        .doc("3.2.10", "Shows the members near a member."),
];

const GROWS: u32 = flag::WRITE | flag::DENYOOM;

fn geoadd(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let options = words[2..].iter().take_while(|word| ["nx", "xx", "ch"].iter().any(|name| is(word, name))).count();
    let (head, places) = words.split_at(2 + options);
    let (places, rest) = places.as_chunks();
    if !rest.is_empty() || ["nx", "xx"].iter().all(|name| head[2..].iter().any(|word| is(word, name))) {
        return Err(Fault::SYNTAX);
    }
    let score = |[longitude, latitude, _]: &[&[u8]; 3]| Ok(Point::parse(longitude, latitude)?.score().to_string());
    let scores = places.iter().map(score).collect::<Result<Vec<_>, Fault>>()?;
    let pairs = scores.iter().zip(places).flat_map(|(score, [_, _, member])| [score.as_bytes(), member]);
    zadd(work, &head.iter().copied().chain(pairs).collect::<Vec<_>>())
}

fn geopos(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    each_point(work, words, |point, answer| match point {
        Some(point) => answer_point(answer, point),
        None => answer.null_array(),
    })
}

fn geohash(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    each_point(work, words, |point, answer| match point {
        Some(point) => answer.bulk(&point.geohash()),
        None => answer.null(),
    })
}

fn each_point(work: &mut Work<'_>, words: &[&[u8]], show: fn(Option<Point>, &mut Answer<'_>)) -> Result<Done, Fault> {
    see(work, words[1], |zset, answer| {
        answer.array(words.len() - 2);
        words[2..].iter().for_each(|member| show(point_of(zset.as_ref(), member), answer));
    })?;
    Ok(Done::Answered)
}

fn geodist(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let unit_m = match words[4..] {
        [] => 1.0,
        [unit] => point::parse_unit_m(unit)?,
        _ => return Err(Fault::SYNTAX),
    };
    see(work, words[1], |zset, answer| match point_of(zset.as_ref(), words[2]).zip(point_of(zset.as_ref(), words[3])) {
        Some((one, other)) => answer_distance(answer, one.distance_m(other) / unit_m),
        None => answer.null(),
    })?;
    Ok(Done::Answered)
}

fn point_of(zset: Option<&View<'_, Ranking>>, member: &[u8]) -> Option<Point> {
    zset?.score(member).map(Point::of_score)
}

/// With 17 decimals, which `Answer::double` would shorten.
fn answer_point(answer: &mut Answer<'_>, point: Point) {
    answer.array(2);
    for degrees in [point.longitude, point.latitude] {
        let mut text = String::new();
        print_long_double(degrees, &mut text);
        match answer.protocol() {
            Protocol::Resp2 => answer.bulk(text.as_bytes()),
            Protocol::Resp3 => [b",", text.as_bytes(), b"\r\n"].into_iter().for_each(|part| answer.raw(part)),
        }
    }
}

fn answer_distance(answer: &mut Answer<'_>, distance: f64) {
    answer.bulk(format!("{distance:.4}").as_bytes());
}
