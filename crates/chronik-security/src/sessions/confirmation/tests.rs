//! Tests the timing of one holder, and three holders whose messages are lost or late.

use proptest::prelude::*;

use super::*;

const IDS: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];

fn at(seconds: u64) -> Instant {
    Instant::default() + Duration::from_secs(seconds)
}

fn holder() -> (Renewal, Confirmation) {
    let renewal = Renewal {
        subject: "a".to_owned(),
        user_info: None,
        refresh_token: Some(SecretBytes(vec![1])),
        generation: 0,
        interval: Duration::from_secs(180),
        holders: IDS.to_vec(),
    };
    (renewal, Confirmation::new(at(0)))
}

fn report_of_first(renewal: &mut Renewal, state: &mut Confirmation, has_succeeded: bool, now: u64) {
    let mut reported = renewal.clone();
    reported.advance(IDS[0], has_succeeded);
    assert!(state.on_refreshed(renewal, reported, has_succeeded, at(now)));
}

#[test]
fn the_second_holder_takes_over_from_a_first_that_is_silent_or_fails() {
    let (mut renewal, mut state) = holder();
    let turns = |renewal: &Renewal, state: &mut Confirmation, times: [u64; 2]| {
        times.map(|now| {
            assert_eq!(state.on_request(renewal, IDS[1], at(now)), Standing::Valid);
            state.turn()
        })
    };
    assert_eq!(
        turns(&renewal, &mut state, [179, 180]),
        [None, Some(at(181))]
    );
    assert!(state.on_claim(
        &renewal,
        Claim {
            holder: IDS[0],
            generation: 0
        },
        at(180)
    ));
    assert_eq!(
        turns(&renewal, &mut state, [209, 210]),
        [None, Some(at(211))]
    );
    report_of_first(&mut renewal, &mut state, false, 210);
    assert_eq!(
        turns(&renewal, &mut state, [224, 225]),
        [None, Some(at(225))]
    );
}

#[test]
fn no_request_is_served_nine_minutes_after_the_latest_confirmation() {
    let (mut renewal, mut state) = holder();
    assert!(!state.is_last_try(&renewal, at(540)));
    report_of_first(&mut renewal, &mut state, false, 538);
    assert_eq!(
        [539, 540].map(|now| state.on_request(&renewal, IDS[1], at(now))),
        [Standing::Valid, Standing::Overdue]
    );
    assert_eq!(
        [539, 540].map(|now| state.is_last_try(&renewal, at(now))),
        [false, true]
    );
    report_of_first(&mut renewal, &mut state, true, 541);
    renewal.refresh_token = None;
    assert_eq!(
        [1080, 1081].map(|now| state.on_request(&renewal, IDS[1], at(now))),
        [Standing::Valid, Standing::Ended]
    );
}

proptest! {
    #[test]
    fn within_a_lease_no_refresh_token_is_redeemed_twice(steps in prop::collection::vec(
        (0..3usize, 0..3usize, any::<prop::sample::Index>()),
        0..60
    )) {
        let mut holders = [holder(), holder(), holder()];
        let mut reports = Vec::<Renewal>::new();
        let now = at(0);
        for (own, reached, which) in steps {
            let (renewal, state) = &mut holders[own];
            if own == reached {
                if !reports.is_empty() {
                    state.on_refreshed(renewal, which.get(&reports).clone(), true, now);
                }
                continue;
            }
            let claim = Claim { holder: IDS[own], generation: renewal.generation };
            let mut report = renewal.clone();
            if state.claim(now).is_some() || !state.on_claim(renewal, claim, now) {
                continue;
            }
            let (renewal, state) = &mut holders[reached];
            if state.on_claim(renewal, claim, now) {
                prop_assert_eq!(claim.generation as usize, reports.len());
                report.advance(IDS[own], true);
                reports.push(report);
            } else {
                holders[own].1.on_claim_lost(claim, now);
            }
        }
    }
}
