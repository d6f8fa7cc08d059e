//! The requests of a new member, and the answers that the rules give.

use super::*;
use crate::config::ids::DEFAULT_TOKEN;
use crate::member::cluster::fixtures::*;
use crate::member::cluster::survey::survey;
use crate::member::state_machine::Announced;

fn rules<'a>(
    config: &'a Config,
    known: &[(u64, &'static str)],
    announced: &'a Announced,
) -> Rules<'a> {
    let (own_id, raft_cluster) = (config.member_id().get(), ClusterId::new(9));
    Rules { config, own_id, raft_cluster, membership: members(known), announced }
}

fn with_token(state: &str, token: &str) -> Config {
    Config { initial_cluster_token: token.to_owned(), ..config(state, TWO) }
}

#[test]
fn a_missing_token_says_nothing_against_a_listed_member_and_another_one_does() {
    let none = announced(&[]);
    let fits = |rules: Rules<'_>, token| {
        let asking = with_token("new", token);
        rules.has_token(&Request::lookup(&asking), &asking.initial_advertise_peer_urls)
    };
    let (ours, founder, joined) =
        (with_token("existing", "t"), config("new", TWO), config("existing", TWO));
    let (listed, unlisted) = (&[(5, "b:1")], &[(5, "x:1")]);
    assert!(fits(rules(&ours, unlisted, &none), "t") && !fits(rules(&ours, listed, &none), "u"));
    assert!(fits(rules(&ours, listed, &none), DEFAULT_TOKEN));
    assert!(!fits(rules(&ours, unlisted, &none), DEFAULT_TOKEN));
    assert!(fits(rules(&joined, listed, &none), "t") && !fits(rules(&founder, listed, &none), "t"));
    assert!(fits(Rules { own_id: 7, ..rules(&founder, listed, &none) }, "t"));
    assert!(fits(rules(&founder, &[(ours.member_id().get(), "b:1")], &none), "t"));
}

#[test]
fn a_lookup_gives_the_id_at_the_address_or_under_the_name_or_else_a_free_one() {
    let config = config("auto", TWO);
    let urls = &config.initial_advertise_peer_urls;
    let ids: Vec<u64> = ids_at(urls, DEFAULT_TOKEN).map(MemberId::get).collect();
    let answer = |id, address, name| {
        let names = announced(&[(id, name)]);
        let answer =
            rules(&config, &[(id, address)], &names).answer_lookup(&named(ids[0], "b"), urls);
        answer.map(|it| (it.id, it.is_guess, it.others)).unwrap()
    };
    assert_eq!(answer(5, "B:1", "b"), (5, false, vec![]));
    assert_eq!(answer(ids[0], "x:1", "b"), (ids[0], false, vec![]));
    assert_eq!(answer(5, "x:1", "x"), (ids[0], true, vec![5]));
    assert_eq!(answer(ids[0], "x:1", "x"), (ids[1], true, vec![ids[0]]));
}

#[test]
fn a_cluster_claims_only_a_member_with_its_name_address_and_token() {
    let ours = with_token("new", "t");
    let claims = |address, name, token| {
        let asking = Request::lookup(&with_token("new", token)).member;
        rules(&ours, &[(5, address)], &announced(&[(5, name)])).same_member(&asking)
    };
    assert_eq!(claims("b:1", "b", "t"), Some(5));
    assert_eq!([claims("x:1", "b", "t"), claims("b:1", "x", "t")], [None, None]);
    assert_eq!([claims("b:1", "b", "u"), claims("b:1", "b", DEFAULT_TOKEN)], [None, None]);
}

#[test]
fn a_removed_member_is_known_by_its_id_or_its_url() {
    let (config, names) =
        (config("auto", TWO), announced(&[(1, "b"), (2, "x"), (3, "b"), (4, "y")]));
    assert_eq!(rules(&config, &[(1, "b:1")], &names).former_members(&named(2, "b")), [2, 3]);
}

#[test]
fn a_proof_holds_for_one_member_of_one_cluster_that_runs_with_auto() {
    let flags = ["--initial-cluster-state=auto", "--join-secret=sixteen-characters"];
    let (auto, none) = (Config::parse(&flags.map(str::to_owned), &[]).unwrap(), announced(&[]));
    let check = |config, cluster, id| {
        let proof = auto
            .join_secret
            .as_ref()
            .unwrap()
            .sign(&signed(ClusterId::new(cluster), &named(id, "b")));
        rules(config, &[], &none)
            .check_proof(&Request { member: named(5, "b"), proof, ..Request::default() }, true)
    };
    let manual = Config { initial_cluster_state: ClusterState::New, ..auto.clone() };
    assert_eq!(check(&auto, 9, 5), Ok("the join secret"));
    assert!(
        check(&auto, 8, 5).is_err() && check(&auto, 9, 6).is_err() && check(&manual, 9, 5).is_err()
    );
}

#[test]
fn a_lookup_is_no_request_to_join_and_is_followed_up_unless_a_stranger_has_data() {
    let config = config("auto", TWO);
    let [empty, full] =
        [false, true].map(|it| Request::decode(&lookup_request(&config, it)[..]).unwrap());
    assert!(empty.is_lookup && full.is_lookup);
    assert!(empty.is_worth_a_survey(false) && full.is_worth_a_survey(true));
    assert!(
        !full.is_worth_a_survey(false) && !Request::new(&config, 5.into()).is_worth_a_survey(true)
    );
}

#[test]
fn a_member_asks_to_be_added_only_if_that_is_all_that_it_lacks() {
    assert!(seems_left_out(false, &[]) && seems_left_out(true, &[Trouble::Removed]));
    assert!(
        !seems_left_out(true, &[]) && !seems_left_out(false, &[Trouble::SetBack { node: node(1) }])
    );
}

#[test]
fn a_round_without_refusals_does_not_make_the_last_ones_news_again() {
    let mut logged = Vec::new();
    log_refusals(vec!["no".to_owned()], &mut logged);
    log_refusals(Vec::new(), &mut logged);
    assert_eq!(logged, ["no"]);
}

#[tokio::test]
async fn a_member_says_so_if_it_does_not_run_yet() {
    let said = Answer::decode(answer(Doorkeeper::default(), Bytes::new(), None).await).unwrap();
    assert_eq!(said.refusal, NOT_RUNNING);
}

#[tokio::test]
async fn a_peer_that_does_not_run_yet_counts_as_silent() {
    let found =
        running_peer(|_| Answer { refusal: NOT_RUNNING.to_owned(), ..Answer::default() }).await;
    assert_eq!(survey(&config("new", TWO), found.into_keys(), false).await.1, [NOT_RUNNING]);
}

#[tokio::test]
async fn a_member_asks_for_the_next_id_if_its_first_one_is_taken() {
    let config = config("auto", TWO);
    let first = config.member_id().get();
    let found = running_peer(move |request| {
        let id = Request::decode(request).unwrap().member.id;
        Answer { id, is_taken: id == first, ..Answer::default() }
    });
    let second = ids_at(&config.initial_advertise_peer_urls, DEFAULT_TOKEN).nth(1);
    assert_eq!(ask_for_id(&config, &found.await).await.ok(), second);
}
