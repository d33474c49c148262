//! The network links that work after faults have ended.

use paxos_consensus::replica::configuration::Configuration;
use stateright::actor::Id;
use std::fmt;

/// The maximum number of nodes.
const NODES_MAX: usize = 8;

/// The nodes that take part, and the directed links between them that are up. A node always hears
/// itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Links {
    /// A bit for each node that takes part.
    nodes: u8,
    /// For each node, the bits of the nodes that receive its messages.
    up: [u8; NODES_MAX],
    pub(super) is_slow: bool,
}

impl Links {
    /// Links in both directions between every two of `nodes`.
    ///
    /// # Panics
    ///
    /// If a node's number is 8 or more. The other constructors have the same limit.
    pub fn among(nodes: &[usize]) -> Self {
        let pairs = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (*a, *b)));
        let mut links = Links::directed(pairs.filter(|(a, b)| a != b));
        nodes.iter().for_each(|node| links.nodes |= bit(*node));
        links
    }

    /// These directed links. Every node with a link takes part.
    pub fn directed(up: impl IntoIterator<Item = (usize, usize)>) -> Self {
        let mut links = Links { nodes: 0, up: [0; NODES_MAX], is_slow: false };
        for (a, b) in up {
            links.nodes |= bit(a) | bit(b);
            links.up[a] |= bit(b);
        }
        links
    }

    /// The same links, with a round trip that is longer than the first election timeout.
    pub fn slow(self) -> Self {
        Links { is_slow: true, ..self }
    }

    /// These links in both directions.
    pub fn both_ways(pairs: &[(usize, usize)]) -> Self {
        Links::directed(pairs.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]))
    }

    /// Links between `center` and each of the others, among `count` nodes.
    pub fn star(center: usize, count: usize) -> Self {
        let pairs: Vec<_> = (0..count).filter(|node| *node != center).map(|node| (center, node)).collect();
        Links::both_ways(&pairs)
    }

    /// Links between each of `nodes` and the next one.
    pub fn chain(nodes: &[usize]) -> Self {
        let pairs: Vec<_> = nodes.windows(2).map(|pair| (pair[0], pair[1])).collect();
        Links::both_ways(&pairs)
    }

    /// Every set of links among `count` replicas, at most 4, with which a leader must emerge.
    pub fn every(count: usize) -> Vec<Self> {
        let nodes: Vec<usize> = (0..count).collect();
        let all: Vec<(usize, usize)> = Links::among(&nodes).all_up().map(|(a, b)| (a.into(), b.into())).collect();
        let subset = |bits: u32| all.iter().zip(0..).filter(move |(_, i)| bits >> i & 1 == 1).map(|(link, _)| *link);
        (0..1 << all.len()).map(|bits| Links::directed(subset(bits))).filter(|l| l.reach_quorum(count)).collect()
    }

    /// Whether some node has two-way links to a quorum of the `count` replicas, itself included.
    /// With such links, `progress` requires that a leader emerges.
    pub fn reach_quorum(&self, count: usize) -> bool {
        let configuration = Configuration::of_voters(count);
        let near = |node: Id| self.nodes().filter(move |other| self.both(node, *other)).collect();
        self.nodes().any(|node| configuration.can_elect(&near(node)) && configuration.can_accept(&near(node)))
    }

    /// The nodes that take part, in order.
    pub fn nodes(&self) -> impl Iterator<Item = Id> + use<> {
        let nodes = self.nodes;
        (0..NODES_MAX).filter(move |node| nodes & bit(*node) != 0).map(Id::from)
    }

    /// Whether this node takes part.
    pub fn takes_part(&self, node: Id) -> bool {
        self.nodes & bit(node.into()) != 0
    }

    /// Whether messages from `src` reach `dst`.
    pub fn up(&self, src: Id, dst: Id) -> bool {
        src == dst || self.up[usize::from(src)] & bit(dst.into()) != 0
    }

    /// Whether two nodes hear each other.
    pub fn both(&self, a: Id, b: Id) -> bool {
        self.up(a, b) && self.up(b, a)
    }

    fn all_up(&self) -> impl Iterator<Item = (Id, Id)> {
        self.nodes().flat_map(|a| self.nodes().map(move |b| (a, b))).filter(|(a, b)| a != b && self.up(*a, *b))
    }
}

fn bit(node: usize) -> u8 {
    assert!(node < NODES_MAX, "node {node} of at most {NODES_MAX}");
    1 << node
}

/// Prints `0-1 1>2` if 0 and 1 hear each other, and 2 hears 1.
impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.all_up().next().is_none() {
            return write!(f, "none");
        }
        let mut separator = "";
        for (a, b) in self.all_up().filter(|(a, b)| a < b || !self.up(*b, *a)) {
            let sign = if self.up(b, a) { '-' } else { '>' };
            write!(f, "{separator}{}{sign}{}", usize::from(a), usize::from(b))?;
            separator = " ";
        }
        f.write_str(if self.is_slow { " (slow)" } else { "" })
    }
}
