//! Which cluster a node belongs to, and which process is a node, when disks are lost or copied and addresses change.

mod site;

use std::fs;
use std::process::{Command, Output};

use rivermark_tests::cluster::binary;

use self::site::Site;

const THREE: [usize; 3] = [1, 2, 3];

/// A cluster that began with node 1, which now holds nothing.
fn grown_from_one_node() -> Site {
    let mut site = Site::bootstrap(&[1]);
    for node in [2, 3].into_iter() {
        site.add(node, 1);
    }
    site.operate(2, &["drain", "1"]);
    site.operate(2, &["undrain", "1"]);
    site
}

fn fork(site: &Site, nodes: &[usize]) -> Output {
    let directories = nodes.iter().map(|node| site.data(*node));
    Command::new(binary())
        .args(["fork", "--name", "staging"])
        .args(directories)
        .output()
        .expect("the binary runs")
}

#[test]
fn the_only_initial_node_rejoins_after_a_lost_disk() {
    let mut site = grown_from_one_node();
    site.lose_disk(1);
    site.start(1);
    site.wait_until_healthy(1);
    site.assert_orders(1, 1);
}

#[test]
fn all_three_initial_nodes_rejoin_after_losing_their_disks() {
    let mut site = Site::bootstrap(&THREE);
    for node in 4..=6 {
        site.add(node, 1);
    }
    for node in ["1", "2", "3"].into_iter() {
        site.operate(4, &["drain", node]);
    }
    for node in ["1", "2", "3"].into_iter() {
        site.operate(4, &["undrain", node]);
    }
    for node in THREE.into_iter() {
        site.lose_disk(node);
    }
    for node in THREE.into_iter() {
        site.start(node);
    }
    site.wait_until_healthy(1);
    site.assert_orders(1, 1);
}

#[test]
fn nodes_with_data_keep_serving_beside_a_cluster_that_was_bootstrapped_while_they_were_down() {
    let mut site = grown_from_one_node();
    for node in [2, 3].into_iter() {
        site.kill(node);
    }
    site.lose_disk(1);
    site.start(1);
    site.wait_until_healthy(1);
    for node in [2, 3].into_iter() {
        site.start(node);
    }
    site.wait_until("node 1 names the other cluster", |site| {
        let status = site.status(1);
        status["healthy"] == false && status["findings"].to_string().contains("cluster-conflict")
    });
    site.wait_until("node 2 is ready", |site| site.unready(2).is_none());
    site.assert_orders(2, 1);
    site.lose_disk(1);
    site.start(1);
    site.wait_until_healthy(1);
    site.assert_orders(1, 1);
}

#[test]
fn a_node_rejoins_after_its_initial_nodes_were_replaced_and_removed_nodes_are_not_ready() {
    let mut site = Site::bootstrap(&THREE);
    site.start(4);
    let admission = format!("`rivermark cluster add-node {}", site.http(4));
    site.wait_until("node 4 says how to add it", |site| {
        site.unready(4).is_some_and(|why| why.contains(&admission))
    });
    site.operate(1, &["add-node", &site.http(4)]);
    site.add(5, 1);
    site.kill(2);
    site.operate(1, &["replace-node", "2", "4"]);
    site.operate(1, &["replace-node", "3", "5"]);
    site.start(2);
    for node in [2, 3] {
        site.wait_until("it says that it was removed", |site| {
            site.unready(node).is_some_and(|why| why.contains("was removed"))
        });
        site.kill(node);
    }
    site.lose_disk(1);
    site.start(1);
    site.wait_until_healthy(4);
    site.assert_orders(1, 1);
}

#[test]
fn all_nodes_change_their_addresses_at_once_even_to_each_others() {
    let mut site = Site::bootstrap(&THREE);
    site.add(4, 1);
    for step in [1, 3] {
        for node in 1..=4 {
            site.kill(node);
        }
        site.ports.rotate_left(step);
        for node in 1..=4 {
            site.start(node);
        }
        site.wait_until_healthy(4);
        site.wait_until("node 4 has recorded its address", |site| {
            site.status(1)["nodes"][3]["http_address"] == site.http(4)
        });
        site.add_order(1);
    }
    site.assert_orders(2, 3);
}

#[test]
fn a_running_router_follows_nodes_that_swap_their_addresses() {
    let mut site = Site::bootstrap(&THREE);
    site.start_with(4, &["--role=router"]);
    site.wait_until("the router is ready", |site| site.unready(4).is_none());
    for node in THREE.into_iter() {
        site.kill(node);
    }
    site.ports[..3].rotate_left(1);
    for node in THREE.into_iter() {
        site.start(node);
    }
    site.wait_until_healthy(4);
    site.assert_orders(4, 1);
}

#[test]
fn a_copy_stops_beside_the_original_and_runs_once_it_is_forked() {
    let mut original = Site::bootstrap(&THREE);
    let mut copy = Site::new(&THREE);
    for node in THREE.into_iter() {
        original.kill(node);
    }
    for node in THREE.into_iter() {
        copy.copy_from(&original, node);
    }
    for node in THREE.into_iter() {
        original.start(node);
    }
    original.wait_until_healthy(1);
    let epoch = original.status(1)["epoch"].clone();
    for node in THREE {
        copy.start(node);
        let log = copy.wait_for_failure(node);
        assert!(
            log.contains(&format!("node {node} is already running at")) && log.contains("rivermark fork"),
            "{log}"
        );
    }

    assert!(String::from_utf8_lossy(&fork(&original, &THREE).stderr).contains("must be stopped"));
    assert!(fork(&copy, &THREE).status.success() && fork(&copy, &THREE).status.success());
    for node in THREE.into_iter() {
        copy.start(node);
    }
    copy.wait_until_healthy(1);
    copy.add_order(1);
    // The new disk gets the fork's metadata log, which begins with the original's id.
    copy.lose_disk(2);
    copy.start(2);
    copy.wait_until_healthy(2);
    copy.assert_orders(2, 2);
    original.wait_until_healthy(1);
    original.assert_orders(1, 1);
    assert_eq!(original.status(1)["epoch"], epoch);
    assert_ne!(original.status(1)["cluster_id"], copy.status(2)["cluster_id"]);
}

#[test]
fn a_fork_without_one_node_neither_counts_nor_recruits_the_originals() {
    let mut original = Site::bootstrap(&THREE);
    let mut copy = Site::new(&THREE);
    for node in THREE.into_iter() {
        original.kill(node);
    }
    for node in [1, 2] {
        copy.copy_from(&original, node);
        assert!(fork(&copy, &[node]).status.success());
        copy.start(node);
    }
    original.start(3);
    copy.wait_until("the fork serves without node 3", |copy| {
        copy.unready(1).is_none() && copy.status(1)["nodes"][2]["reachable"] == false
    });
    original.lose_disk(3);
    original.start(3);
    original.wait_until("node 3 refuses the fork", |site| {
        site.unready(3).is_some_and(|why| why.contains("it is a fork"))
    });
    for node in [1, 2].into_iter() {
        original.start(node);
    }
    original.wait_until("node 3 is ready", |site| site.unready(3).is_none());
    assert_eq!(original.status(3)["cluster_id"], original.status(1)["cluster_id"]);
}

#[test]
fn a_node_that_advertises_its_old_address_says_so_and_stops_when_another_process_takes_it() {
    let mut site = Site::bootstrap(&THREE);
    let mut moved = Site::new(&THREE);
    site.kill(3);
    let listen = format!("--rpc-address=127.0.0.1:{}", moved.ports[2][1]);
    (moved.ports[0], moved.ports[1], moved.ports[2][1]) = (site.ports[0], site.ports[1], site.ports[2][1]);
    moved.start_with(3, &[&listen]);
    moved.wait_until("it names the cause", |site| {
        site.unready(3).is_some_and(|why| why.contains("its own entry"))
    });
    site.start(3);
    assert!(moved.wait_for_failure(3).contains("node 3 is already running at"));
    site.wait_until_healthy(1);
}

#[test]
fn a_replaced_machine_stops_while_its_replacement_runs() {
    let mut site = Site::bootstrap(&THREE);
    let mut former = Site::new(&THREE);
    site.kill(3);
    fs::rename(site.data(3), former.data(3)).expect("the directories are ours");
    former.ports = site.ports;
    site.ports.swap(2, 5);
    site.start(3);
    site.wait_until_healthy(1);
    let epoch = site.status(1)["epoch"].clone();
    former.start(3);
    assert!(former.wait_for_failure(3).contains("node 3 is already running at"));
    site.wait_until_healthy(1);
    assert_eq!(site.status(1)["epoch"], epoch);
}

#[test]
fn a_directory_of_a_cluster_at_other_addresses_stops_its_node_and_is_joined_by_none() {
    let mut site = Site::bootstrap(&THREE);
    let mut other = Site::bootstrap(&THREE);
    for node in THREE.into_iter() {
        other.kill(node);
    }
    site.kill(2);
    let own = site.data(2).with_extension("own");
    fs::rename(site.data(2), &own).expect("the directory is ours");
    site.copy_from(&other, 2);
    site.start(2);
    assert!(site.wait_for_failure(2).contains("Keep this directory"));

    site.kill(1);
    site.lose_disk(3);
    for node in [2, 3].into_iter() {
        site.start(node);
    }
    site.wait_until("node 3 distrusts node 2", |site| {
        site.unready(3).is_some_and(|why| why.contains("wrong data directory"))
    });
    site.lose_disk(2);
    fs::rename(&own, site.data(2)).expect("the directory is ours");
    for node in [1, 2].into_iter() {
        site.start(node);
    }
    site.wait_until_healthy(1);
    site.assert_orders(3, 1);
}

#[test]
fn a_node_of_another_cluster_is_not_added() {
    let site = Site::bootstrap(&[1]);
    let other = Site::bootstrap(&[2]);
    let refused = site.run(1, &["cluster", "add-node", &other.http(2)]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("belongs to another cluster"), "{refused:?}");
    assert_eq!(site.status(1)["nodes"].as_array().map(Vec::len), Some(1));
}
