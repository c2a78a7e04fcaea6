use super::*;

struct Source {
    watch: LossWatch,
}

impl Source {
    fn with(documents: i64, collections: i64) -> Source {
        let mut watch = LossWatch::default();
        watch.excuse(Ts::new(1, 1), [documents, collections, 1]);
        Source { watch }
    }

    fn counts_after(&self, documents: i64, collections: i64) -> Counts {
        difference(self.watch.counts(), [-documents, -collections, 0])
    }

    fn change(&mut self, second: u32, ordinal: u32, by: i64) -> Option<Loss> {
        let counts = self.counts_after(by, 0);
        self.watch
            .observe(Ts::new(second, ordinal), counts, LossLimits::default())
    }

    fn drop(&mut self, second: u32, documents: i64) -> Option<Loss> {
        let counts = self.counts_after(-documents, -1);
        self.watch.observe(Ts::new(second, 1), counts, LossLimits::default())
    }
}

#[test]
fn half_of_the_documents_within_ten_minutes_are_a_loss_and_the_instant_before_is_named() {
    let mut source = Source::with(1000, 1);
    assert_eq!(source.change(100, 7, 1), None);
    assert_eq!(source.change(200, 1, -400), None);
    let loss = source.change(699, 1, -101).unwrap();
    assert_eq!(loss.before, Ts::new(100, 7), "the last instant at which all were there");
    assert_eq!(
        loss.reason,
        "501 of 1001 documents disappeared at the source within 10 min"
    );
    assert_eq!(source.change(700, 1, -1), None, "it is reported");
    let grown = source.change(701, 1, -300).unwrap();
    assert_eq!((grown.before, &grown.reason[..11]), (Ts::new(100, 7), "802 of 1001"));
}

#[test]
fn what_goes_slowly_and_what_comes_back_is_no_loss() {
    let mut source = Source::with(1000, 1);
    for step in 1..=10 {
        assert_eq!(source.change(step * 400, 1, -50), None, "{step}");
    }
    let mut source = Source::with(1000, 1);
    assert_eq!(source.change(10, 1, -499), None);
    assert_eq!(source.change(11, 1, 499), None);
    assert_eq!(source.change(900, 1, -499), None);
    assert_eq!(
        Source::with(99, 1).change(10, 1, -98),
        None,
        "few documents are a trial"
    );
    assert_eq!(Source::with(99, 1).change(10, 1, -99), None, "a queue may be empty");
}

#[test]
fn that_no_collection_is_left_is_a_loss_however_few_there_were() {
    let mut source = Source::with(0, 2);
    assert_eq!(source.drop(2, 0), None);
    assert_eq!(source.drop(3, 0).unwrap().before, Ts::new(1, 1));
}

#[test]
fn documents_that_move_to_another_shard_are_no_loss() {
    let mut source = Source::with(1000, 1);
    source.watch.excuse(Ts::new(10, 1), [100, 1, 1]);
    assert_eq!(source.change(20, 1, 100), None);
    assert!(source.change(21, 1, -150).is_some(), "of the 200 that are left");
}

#[test]
fn a_second_loss_after_the_first_one_is_new() {
    let mut source = Source::with(1000, 1);
    assert!(source.change(10, 1, -600).is_some());
    assert_eq!(source.change(1000, 1, 0), None);
    assert_eq!(source.change(1001, 3, 0), None);
    let second = source.change(1002, 1, -300).unwrap();
    assert_eq!(second.before, Ts::new(1001, 3));
}

#[test]
fn a_drop_after_a_pause_is_a_loss_of_its_own_even_if_it_is_smaller() {
    let mut source = Source::with(1000, 4);
    let first = source.drop(10, 500).unwrap();
    assert_eq!(source.drop(11, 100).unwrap().before, first.before);

    assert_eq!(source.change(19, 1, 0), None);
    let second = source.drop(20, 150).unwrap();
    assert_eq!((second.before, &second.reason[..10]), (Ts::new(19, 1), "150 of 400"));
}

#[test]
fn what_is_deleted_again_after_a_repair_is_a_new_loss() {
    let mut source = Source::with(1000, 1);
    assert!(source.change(10, 1, -1000).is_some());
    assert_eq!(source.change(11, 1, 900), None);
    assert_eq!(source.change(12, 1, -800).unwrap().before, Ts::new(11, 1));
}

#[test]
fn a_dropped_result_counts_only_if_another_collection_follows_it_within_the_span() {
    for (second, is_loss) in [(20, true), (700, false)] {
        let mut source = Source::with(3000, 3);
        let limits = LossLimits::default();
        source.watch.excuse_result(Ts::new(10, 1), [1000, 2, 1], limits);
        assert_eq!(source.change(11, 1, -1), None);

        let before = source.drop(second, 10).map(|loss| loss.before);
        assert_eq!(before, is_loss.then_some(Ts::new(1, 1)));
    }
}
