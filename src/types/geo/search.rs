//! `GEOSEARCH`, `GEORADIUS` and their relatives: one search with four syntaxes.
//!
//! Lives here: their options, the walk over the cells, the answer. Not here: which cells a shape touches (`point`).

use super::point::{Point, Shape, parse_unit_m};
use super::{answer_distance, answer_point, point_of};
use crate::call::{Answer, Done, Fault, Work, parse_double, parse_integer};
use crate::types::collection::run::second;
use crate::types::collection::{Entry, Packed, View, entry};
use crate::types::zset::range::keep;
use crate::types::zset::ranking::{Bound, Edge, Ranked as _, Ranking};
use crate::types::zset::see;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Search,
    SearchStore,
    Radius { may_store: bool },
    ByMember { may_store: bool },
}

pub(super) fn run(work: &mut Work<'_>, words: &[&[u8]], syntax: Syntax) -> Result<Done, Fault> {
    let source = if syntax == Syntax::SearchStore { words[2] } else { words[1] };
    let stored = see(work, source, |zset, answer| {
        let search = Search::parse(words, syntax, zset.as_ref())?;
        let hits = zset.map_or(Vec::new(), |zset| search.find(&zset));
        if search.target.is_none() {
            search.answer(&hits, answer);
        }
        Ok(search.target.map(|target| (target, hits.len(), search.elements(hits))))
    })??;
    let Some((target, count, elements)) = stored else { return Ok(Done::Answered) };
    keep(work, target, &elements, count, if syntax == Syntax::SearchStore { "geosearchstore" } else { "georadiusstore" })
}

#[derive(Default)]
struct Search<'a> {
    centre: Option<Point>,
    is_from_member: bool,
    shape: Option<Shape>,
    unit_m: f64,
    /// `None`: in the order of the cells.
    is_descending: Option<bool>,
    count: Option<usize>,
    /// The first `count` members that are found will do.
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_point: bool,
    target: Option<&'a [u8]>,
    stores_distance: bool,
}

struct Hit<'a> {
    /// As an entry.
    member: &'a [u8],
    score: f64,
    distance_m: f64,
}

impl<'a> Search<'a> {
    fn parse(words: &[&'a [u8]], syntax: Syntax, zset: Option<&View<'_, Ranking>>) -> Result<Self, Fault> {
        let mut search = Self { target: (syntax == Syntax::SearchStore).then_some(words[1]), ..Self::default() };
        let mut rest = match syntax {
            Syntax::Search => &words[2..],
            Syntax::SearchStore => &words[3..],
            Syntax::Radius { .. } => {
                search.centre = Some(Point::parse(words[2], words[3])?);
                search.set_circle(words[4], words[5])?;
                &words[6..]
            }
            Syntax::ByMember { .. } => {
                search.set_member(zset, words[2])?;
                // Of a missing key Redis reads no radius.
                zset.map_or(Ok(()), |_| search.set_circle(words[3], words[4]))?;
                &words[5..]
            }
        };
        while let [option, arguments @ ..] = rest {
            rest = &arguments[search.read_option(&option.to_ascii_lowercase(), arguments, syntax, zset)?..];
        }
        search.check(words[0], syntax)?;
        Ok(search)
    }

    /// Gives the number of arguments that the option takes.
    fn read_option(
        &mut self,
        option: &[u8],
        arguments: &[&'a [u8]],
        syntax: Syntax,
        zset: Option<&View<'_, Ranking>>,
    ) -> Result<usize, Fault> {
        let is_search = matches!(syntax, Syntax::Search | Syntax::SearchStore);
        let may_store = matches!(syntax, Syntax::Radius { may_store: true } | Syntax::ByMember { may_store: true });
        match (option, arguments) {
            (b"withdist", _) => self.with_distance = true,
            (b"withhash", _) => self.with_hash = true,
            (b"withcoord", _) => self.with_point = true,
            (b"any", _) => self.takes_any = true,
            (b"asc" | b"desc", _) => self.is_descending = Some(option == b"desc"),
            (b"storedist", _) if syntax == Syntax::SearchStore => self.stores_distance = true,
            (b"store" | b"storedist", [target, ..]) if may_store => {
                (self.target, self.stores_distance) = (Some(*target), option == b"storedist");
                return Ok(1);
            }
            (b"count", [count, ..]) => {
                let count @ 1.. = parse_integer(count).ok_or(Fault::NO_INTEGER)? else {
                    return Err(Fault::Line("ERR COUNT must be > 0"));
                };
                self.count = Some(count as usize);
                return Ok(1);
            }
            (b"frommember", [member, ..]) if is_search && (self.is_from_member || self.centre.is_none()) => {
                return self.set_member(zset, member).map(|()| 1);
            }
            (b"fromlonlat", [longitude, latitude, ..]) if is_search && !self.is_from_member => {
                self.centre = Some(Point::parse(longitude, latitude)?);
                return Ok(2);
            }
            (b"byradius", [radius, unit, ..]) if is_search && !matches!(self.shape, Some(Shape::Box { .. })) => {
                return self.set_circle(radius, unit).map(|()| 2);
            }
            (b"bybox", [width, height, unit, ..]) if is_search && !matches!(self.shape, Some(Shape::Circle { .. })) => {
                return self.set_box(width, height, unit).map(|()| 3);
            }
            _ => return Err(Fault::SYNTAX),
        }
        Ok(0)
    }

    fn set_member(&mut self, zset: Option<&View<'_, Ranking>>, member: &[u8]) -> Result<(), Fault> {
        (self.is_from_member, self.centre) = (true, point_of(zset, member));
        if zset.is_some() && self.centre.is_none() {
            return Err(Fault::Line("ERR could not decode requested zset member"));
        }
        Ok(())
    }

    fn set_circle(&mut self, radius: &[u8], unit: &[u8]) -> Result<(), Fault> {
        let radius = parse_double(radius).ok_or(Fault::Line("ERR need numeric radius"))?;
        if radius < 0.0 {
            return Err(Fault::Line("ERR radius cannot be negative"));
        }
        self.unit_m = parse_unit_m(unit)?;
        self.shape = Some(Shape::Circle { radius: radius.abs() * self.unit_m });
        Ok(())
    }

    fn set_box(&mut self, width: &[u8], height: &[u8], unit: &[u8]) -> Result<(), Fault> {
        let width = parse_double(width).ok_or(Fault::Line("ERR need numeric width"))?;
        let height = parse_double(height).ok_or(Fault::Line("ERR need numeric height"))?;
        if width < 0.0 || height < 0.0 {
            return Err(Fault::Line("ERR height or width cannot be negative"));
        }
        self.unit_m = parse_unit_m(unit)?;
        self.shape = Some(Shape::Box { width: width * self.unit_m, height: height * self.unit_m });
        Ok(())
    }

    fn check(&self, name: &[u8], syntax: Syntax) -> Result<(), Fault> {
        let lacks = |options| format!("ERR exactly one of {options} can be specified for {}", name.escape_ascii());
        Err(Fault::Text(match () {
            () if self.target.is_some() && self.details_count() > 0 => {
                let store = if syntax == Syntax::SearchStore { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
                format!("ERR {store} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
            }
            () if self.centre.is_none() && !self.is_from_member => lacks("FROMMEMBER or FROMLONLAT"),
            () if self.shape.is_none() && !matches!(syntax, Syntax::ByMember { .. }) => lacks("BYRADIUS and BYBOX"),
            () if self.takes_any && self.count.is_none() => "ERR the ANY argument requires COUNT argument".into(),
            () => return Ok(()),
        }))
    }

    fn details_count(&self) -> usize {
        [self.with_distance, self.with_hash, self.with_point].into_iter().filter(|is_wanted| *is_wanted).count()
    }

    fn find<'z>(&self, zset: &View<'z, Ranking>) -> Vec<Hit<'z>> {
        let (mut hits, count) = (Vec::new(), self.count.unwrap_or(usize::MAX));
        let Some((centre, shape)) = self.centre.zip(self.shape) else { return hits };
        let enough = if self.takes_any { count } else { usize::MAX };
        for scores in shape.cover(centre) {
            let first = zset.rank(&Bound { score: Some(scores.start as f64), edge: Edge::Start });
            zset.each_from(first, &mut |element| {
                let score = Entry::read(element).score();
                let goes_on = score < scores.end as f64 && hits.len() < enough;
                if goes_on && let Some(distance_m) = shape.distance_m(centre, Point::of_score(score)) {
                    hits.push(Hit { member: second(element), score, distance_m });
                }
                goes_on
            });
        }
        match self.is_descending.or((count < enough).then_some(false)) {
            Some(false) => hits.sort_by(|one, other| one.distance_m.total_cmp(&other.distance_m)),
            Some(true) => hits.sort_by(|one, other| other.distance_m.total_cmp(&one.distance_m)),
            None => {}
        }
        hits.truncate(count);
        hits
    }

    fn answer(&self, hits: &[Hit<'_>], answer: &mut Answer<'_>) {
        answer.array(hits.len());
        for hit in hits {
            if self.details_count() > 0 {
                answer.array(1 + self.details_count());
            }
            Entry::read(hit.member).answer(answer);
            if self.with_distance {
                answer_distance(answer, hit.distance_m / self.unit_m);
            }
            if self.with_hash {
                answer.integer(hit.score as i64);
            }
            if self.with_point {
                answer_point(answer, Point::of_score(hit.score));
            }
        }
    }

    /// The hits as the elements of a sorted set, in its order.
    fn elements(&self, mut hits: Vec<Hit<'_>>) -> Vec<u8> {
        let score = |hit: &Hit<'_>| if self.stores_distance { hit.distance_m / self.unit_m } else { hit.score };
        hits.sort_unstable_by(|one, other| {
            score(one).total_cmp(&score(other)).then_with(|| entry::compare(one.member, other.member))
        });
        let mut elements = Vec::new();
        for hit in &hits {
            elements.extend_from_slice(Packed::score(score(hit)).parts()[0]);
            elements.extend_from_slice(hit.member);
        }
        elements
    }
}
