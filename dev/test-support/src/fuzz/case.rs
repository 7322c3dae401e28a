//! One case of a fuzzer: its random choices, its steps, and their description.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::{Discriminant, discriminant};

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};

/// The case of one seed. Its actions are an enum `A`, whose fields say only where an action happens.
///
/// Each step has a generator of its own for its other details, so removing a step leaves those of the others alone.
pub struct Case<A> {
    /// The generator of the settings, of the current step, or of the end.
    random: RefCell<TestRng>,
    end_seed: Seed,
    source: Source<A>,
    offers: Offers<A>,
    taken: Vec<Step<A>>,
    /// `Some` in the replay that is printed.
    words: Option<RefCell<Vec<String>>>,
    pub(super) reached: RefCell<BTreeSet<&'static str>>,
}

type Seed = [u8; 16];

#[derive(Clone, Copy, Debug)]
pub(super) struct Step<A> {
    action: A,
    seed: Seed,
}

enum Source<A> {
    Drawn { random: Box<TestRng>, left: usize, kinds: Vec<Kind<A>> },
    Replayed(std::vec::IntoIter<Step<A>>),
}

/// How a seed treats one variant of the actions.
struct Kind<A> {
    variant: Discriminant<A>,
    factor: u32,
    is_off: bool,
}

/// The actions that are enabled in the current state.
pub struct Offers<A>(Vec<Offer<A>>);

struct Offer<A> {
    action: A,
    weight: u32,
    is_optional: bool,
}

/// The weight of an action that is offered only in some states.
pub fn when(is_enabled: bool, weight: u32) -> u32 {
    if is_enabled { weight } else { 0 }
}

impl<A> Offers<A> {
    /// Offers an action. The weight 0 means that it is not enabled. Each seed scales a variant's weights by up to 8.
    pub fn add(&mut self, weight: u32, action: A) {
        self.0.extend((weight > 0).then_some(Offer { action, weight, is_optional: false }));
    }

    /// Offers an action whose variant half of the seeds never take.
    pub fn optional(&mut self, weight: u32, action: A) {
        self.0.extend((weight > 0).then_some(Offer { action, weight, is_optional: true }));
    }
}

impl<A: Copy + Eq> Case<A> {
    pub(super) fn drawn(seed: u64, steps: usize) -> Self {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&seed.to_le_bytes());
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &key);
        Self {
            random: generator(&draw_seed(&mut random)).into(),
            end_seed: draw_seed(&mut random),
            source: Source::Drawn { random: random.into(), left: steps, kinds: Vec::new() },
            offers: Offers(Vec::new()),
            taken: Vec::with_capacity(steps),
            words: None,
            reached: RefCell::default(),
        }
    }

    /// The case of a seed with these steps. It skips a step that is not enabled.
    pub(super) fn replayed(seed: u64, steps: Vec<Step<A>>) -> Self {
        Self { source: Source::Replayed(steps.into_iter()), ..Self::drawn(seed, 0) }
    }

    /// Chooses the next step among the actions that `offer` enables. Returns `None` at the end.
    pub fn next(&mut self, offer: impl FnOnce(&mut Offers<A>)) -> Option<A> {
        self.offers.0.clear();
        offer(&mut self.offers);
        let offers = &mut self.offers.0;
        let step = match &mut self.source {
            Source::Drawn { left: 0, .. } => None,
            Source::Drawn { random, left, kinds } => {
                *left -= 1;
                choose(random, kinds, offers).map(|action| Step { action, seed: draw_seed(random) })
            }
            Source::Replayed(steps) => {
                steps.find(|step| offers.iter().any(|it| it.action == step.action))
            }
        };
        self.random.replace(generator(step.as_ref().map_or(&self.end_seed, |it| &it.seed)));
        self.taken.extend(step);
        step.map(|step| step.action)
    }
}

impl<A> Case<A> {
    /// Adds a line to the description of the case. `words` is called only for a failure that is printed.
    pub fn say(&self, words: impl FnOnce() -> String) {
        if let Some(lines) = &self.words {
            let line = words();
            lines.borrow_mut().push(line);
        }
    }

    /// Notes a situation, if it is reached.
    pub fn reach(&self, situation: &'static str, is_reached: bool) {
        if is_reached {
            self.reached.borrow_mut().insert(situation);
        }
    }

    /// 64 random bits.
    pub fn bits(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    /// A number below `end`, which must not be 0.
    pub fn below(&self, end: u64) -> u64 {
        self.bits() % end
    }

    /// A position in a collection of this length, which must not be 0.
    pub fn index(&self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("it is below a length")
    }

    /// True once in `count` times.
    pub fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// One of these values. A value that is repeated is more likely.
    pub fn pick<T: Clone>(&self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    pub(super) fn with_words(self) -> Self {
        Self { words: Some(RefCell::default()), ..self }
    }

    pub(super) fn into_words(self) -> Vec<String> {
        self.words.map(RefCell::into_inner).unwrap_or_default()
    }

    pub(super) fn into_steps(self) -> Vec<Step<A>> {
        self.taken
    }
}

fn choose<A: Copy>(
    random: &mut TestRng,
    kinds: &mut Vec<Kind<A>>,
    offers: &mut [Offer<A>],
) -> Option<A> {
    let mut total = 0;
    for offer in offers.iter_mut() {
        let variant = discriminant(&offer.action);
        let position = kinds.iter().position(|it| it.variant == variant).unwrap_or_else(|| {
            let bits = random.next_u32();
            kinds.push(Kind { variant, factor: 1 << (bits % 4), is_off: bits & 4 == 0 });
            kinds.len() - 1
        });
        let Kind { factor, is_off, .. } = kinds[position];
        total += if is_off && offer.is_optional { 0 } else { offer.weight * factor };
        offer.weight = total;
    }
    let point = random.next_u32().checked_rem(total)?;
    offers.iter().find(|offer| point < offer.weight).map(|offer| offer.action)
}

fn draw_seed(random: &mut TestRng) -> Seed {
    let mut seed = Seed::default();
    random.fill_bytes(&mut seed);
    seed
}

fn generator(seed: &Seed) -> TestRng {
    TestRng::from_seed(RngAlgorithm::XorShift, seed)
}
