//! Whether a process has what its work needs, and whether another one would do better.
//!
//! A process that answers pings may still lack its store, a master key or its source. So daemons and agents report an [`Ability`]
//! for each need. A *probe* tests a need without doing the work, so that a process can show its ability before it gets any.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::MasterKeyId;

/// Something that the work of a daemon needs. It is sent as its text, so that a later release can add kinds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Need {
    /// The store, with the separate ones for oplog and initial syncs.
    Store,
    /// The disk on which it keeps the control state.
    Disk,
    /// A master key.
    MasterKey(MasterKeyId),
    /// The file or command that gives a master key. No work needs that while the process has the key in memory, but a restart does.
    KeySource(MasterKeyId),
    /// The second copy of this name.
    Copy(String),
    /// The servers that the restore or follower with this number writes to.
    Target(u64),
    /// The alert channel of this name.
    Channel(String),
    /// A kind that only another release knows.
    Other(String),
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::Store => f.write_str("the store"),
            Need::Disk => f.write_str("its disk"),
            Need::MasterKey(id) => write!(f, "master key {id}"),
            Need::KeySource(id) => write!(f, "the source of master key {id}"),
            Need::Copy(name) => write!(f, "copy {name}"),
            Need::Target(restore) => write!(f, "the target of restore {restore}"),
            Need::Channel(name) => write!(f, "channel {name}"),
            Need::Other(text) => f.write_str(text),
        }
    }
}

impl From<String> for Need {
    fn from(text: String) -> Need {
        let known = match text.rsplit_once(' ') {
            Some(("the", "store")) => Some(Need::Store),
            Some(("its", "disk")) => Some(Need::Disk),
            Some(("master key", id)) => MasterKeyId::new(id).ok().map(Need::MasterKey),
            Some(("the source of master key", id)) => MasterKeyId::new(id).ok().map(Need::KeySource),
            Some(("copy", name)) => Some(Need::Copy(name.to_owned())),
            Some(("the target of restore", number)) => number.parse().ok().map(Need::Target),
            Some(("channel", name)) => Some(Need::Channel(name.to_owned())),
            _ => None,
        };
        known.unwrap_or(Need::Other(text))
    }
}

impl From<Need> for String {
    fn from(need: Need) -> String {
        need.to_string()
    }
}

/// What a process knows of one need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Ability {
    /// A probe has just passed, and nothing has failed lately.
    Able,
    /// Nothing has failed lately, but the work has failed here earlier in a way that no probe showed.
    Suspect,
    /// Something has failed lately. That is too little to take work away, and too much to give any.
    Failing,
    /// The failures last.
    Unable(Inability),
    /// Nothing has failed, and no probe has passed lately.
    #[serde(other)]
    Unproven,
}

/// A lasting failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inability {
    /// For how long it has lasted, in milliseconds.
    pub lasts_ms: u64,
    /// The last error, without secrets.
    pub reason: String,
    /// Whether probes fail too. If only the work does, the probes of another process do not prove that it would do better.
    pub fails_probes: bool,
}

impl Ability {
    /// Whether something fails, or has lately.
    pub fn is_troubled(&self) -> bool {
        matches!(self, Ability::Failing | Ability::Unable(_))
    }

    /// The failure, if it lasts.
    pub fn inability(&self) -> Option<&Inability> {
        match self {
            Ability::Unable(inability) => Some(inability),
            _ => None,
        }
    }
}

/// How badly a process lacks one need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    None = 0,
    Suspected = 1,
    Whole = 2,
}

impl Lack {
    /// The process that has the work keeps it in doubt.
    fn of_holder(ability: Option<&Ability>) -> Lack {
        match ability.and_then(Ability::inability) {
            Some(inability) if inability.fails_probes => Lack::Whole,
            Some(_) => Lack::Suspected,
            None => Lack::None,
        }
    }

    /// Another process gets it only with proof.
    fn of_candidate(ability: Option<&Ability>) -> Lack {
        match ability {
            Some(Ability::Able) => Lack::None,
            Some(Ability::Suspect) => Lack::Suspected,
            _ => Lack::Whole,
        }
    }
}

/// How much of its needs some work would lack in a process. Less is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    essential: Lack,
    further: u32,
}

/// What some work needs.
#[derive(Clone, Debug)]
pub struct Needs<N> {
    /// Without one of these, none of the work is done.
    pub essential: BTreeSet<N>,
    /// Without one of these, a part of it is not done.
    pub further: BTreeSet<N>,
}

impl<N: Ord> Needs<N> {
    /// What `candidate` would lack, if the work gains by a move from `holder` to it.
    ///
    /// Each such move lessens the shortage, so none leads back unless an ability has changed.
    pub fn after_move(&self, holder: &BTreeMap<N, Ability>, candidate: &BTreeMap<N, Ability>) -> Option<Shortage> {
        // Some needs cannot be probed. No process reports those.
        let is_reported = |need: &&N| holder.contains_key(need) || candidate.contains_key(need);
        let shortage = |lack_of: &dyn Fn(&N) -> Lack| Shortage {
            essential: self.essential.iter().map(lack_of).max().unwrap_or(Lack::None),
            further: self
                .further
                .iter()
                .filter(is_reported)
                .map(|need| lack_of(need) as u32)
                .sum(),
        };

        let before = shortage(&|need| Lack::of_holder(holder.get(need)));
        let after = shortage(&|need| Lack::of_candidate(candidate.get(need)));
        (after < before && after.essential < Lack::Whole).then_some(after)
    }

    /// Whether the probes of a process show that it would do none of the work.
    pub fn rule_out(&self, abilities: &BTreeMap<N, Ability>) -> bool {
        let mut lacks = self.essential.iter().map(|need| Lack::of_holder(abilities.get(need)));
        lacks.any(|lack| lack == Lack::Whole)
    }

    /// With how many of the essential needs a process has trouble, and with how many of the further ones.
    pub fn troubles(&self, abilities: &BTreeMap<N, Ability>) -> (usize, usize) {
        let is_troubled = |need: &&N| {
            let ability = abilities.get(need);
            ability.is_some_and(|ability| ability.is_troubled() || *ability == Ability::Suspect)
        };
        let count = |needs: &BTreeSet<N>| needs.iter().filter(is_troubled).count();
        (count(&self.essential), count(&self.further))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unable(fails_probes: bool) -> Ability {
        Ability::Unable(Inability {
            lasts_ms: 0,
            reason: String::new(),
            fails_probes,
        })
    }

    fn needs() -> Needs<usize> {
        Needs {
            essential: [0].into(),
            further: [1, 2].into(),
        }
    }

    fn moves(holder: [Ability; 3], candidate: [Ability; 3]) -> bool {
        let [holder, candidate] = [holder, candidate].map(|abilities| abilities.into_iter().enumerate().collect());
        needs().after_move(&holder, &candidate).is_some()
    }

    #[test]
    fn work_moves_only_from_a_lasting_failure_to_a_proof() {
        use Ability::{Able, Failing, Suspect, Unproven};
        assert!(moves([unable(true), Able, Able], [Able, unable(true), Able]));
        assert!(moves([unable(true), Able, Able], [Suspect, Able, Able]));
        assert!(moves([unable(false), Able, Able], [Able, Able, Able]));
        assert!(moves([Able, unable(true), unable(true)], [Able, Able, unable(true)]));

        assert!(!moves([Failing, Able, Able], [Able, Able, Able]));
        assert!(!moves([unable(true), Able, Able], [Unproven, Able, Able]));
        assert!(!moves([unable(false), Able, Able], [Suspect, Able, Able]));
        assert!(!moves([unable(true), unable(true), Able], [unable(true), Able, Able]));
        assert!(!moves([Able, unable(true), Able], [Able, Able, unable(true)]));
    }

    #[test]
    fn no_move_leads_back() {
        let kinds = [
            Ability::Able,
            Ability::Suspect,
            Ability::Failing,
            Ability::Unproven,
            unable(true),
            unable(false),
        ];
        let process = |n: usize| [n % 6, n / 6 % 6, n / 36].map(|kind| kinds[kind].clone());

        for one in (0..216).map(process) {
            for other in (0..216).map(process) {
                let is_cycle = moves(one.clone(), other.clone()) && moves(other.clone(), one.clone());
                assert!(!is_cycle, "{one:?} and {other:?}");
            }
        }
    }

    #[test]
    fn a_need_is_read_from_its_text() {
        for need in [
            Need::Store,
            Need::Disk,
            Need::MasterKey(MasterKeyId::new("k-1").unwrap()),
            Need::Copy("vault".to_owned()),
            Need::Target(7),
            Need::KeySource(MasterKeyId::new("k1").unwrap()),
            Need::Channel("slack".to_owned()),
            Need::Other("the moon".to_owned()),
        ] {
            assert_eq!(Need::from(need.to_string()), need);
        }
    }
}
