// This file measures how fast a cluster moves a lot of data over long links.

package main

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const bulkValueBytes = 16_000

type transferResult struct {
	MBPerSecond float64
	FailedPuts  int
}

// measureBulk measures the throughput of large puts at the leader.
func measureBulk(work job) transferResult {
	// The first seconds don't count, because TCP is still in its slow start.
	const warmUp, measured = 3 * time.Second, 5 * time.Second
	c := startCluster(work)
	defer c.stop()
	c.apply(layout{roundTrip: 60 * ms, syncTime: 4 * ms, mbitPerSecond: 100})
	time.Sleep(time.Second)

	start := time.Now()
	isRunning := func() bool { return time.Since(start) < warmUp+measured }
	var puts atomic.Int64
	failed := writeBulk(c.members[firstLeader].client, 128, isRunning, func() {
		if time.Since(start) > warmUp && isRunning() {
			puts.Add(1)
		}
	})
	megabytes := float64(puts.Load()) * bulkValueBytes / 1e6
	return transferResult{megabytes / measured.Seconds(), failed}
}

// measureSnapshot measures how fast a far follower receives a snapshot of 64 MB.
func measureSnapshot(work job) transferResult {
	// The rate is measured between these amounts, which leaves out TCP's slow start.
	const fromBytes, toBytes = 16_000_000, 56_000_000
	c := startCluster(work, "--snapshot-count=4000", "--snapshot-catchup-entries=10")
	defer c.stop()
	leader, behind := c.members[firstLeader], c.members[follower]
	behind.kill()
	// A leader keeps its log for a follower that has responded recently.
	time.Sleep(3 * time.Second)
	var puts atomic.Int64
	failed := writeBulk(leader.client, 16, func() bool { return puts.Add(1) <= 4020 }, func() {})
	time.Sleep(3 * time.Second)
	waitUntil("the last put succeeds", func(ctx context.Context) bool {
		_, err := leader.client.Put(ctx, "last", "x")
		return err == nil
	})

	far := zones
	far.farMember, far.farRoundTrip, far.mbitPerSecond = follower, 150*ms, 1000
	c.apply(far)
	received := func() (bytes int) {
		for _, m := range c.members {
			bytes += m.linkTo(behind).carried()
		}
		return bytes
	}
	receivedBefore := received()
	waitForBytes := func(bytes int) time.Time {
		waitUntil("the snapshot arrives", func(context.Context) bool {
			return received()-receivedBefore > bytes
		})
		return time.Now()
	}
	c.start(behind)
	start := waitForBytes(fromBytes)
	took := waitForBytes(toBytes).Sub(start)

	// The follower's old client would still be backing off from its failed connections.
	client := c.connect(behind.url(clientPort))
	waitUntil("the follower has caught up", func(ctx context.Context) bool {
		found, err := client.Get(ctx, "last", clientv3.WithSerializable())
		return err == nil && found.Count == 1
	})
	return transferResult{(toBytes - fromBytes) / 1e6 / took.Seconds(), failed}
}

// writeBulk puts large values under new keys while wantsMore holds, and returns how many failed.
func writeBulk(client *clientv3.Client, writers int, wantsMore func() bool, onSuccess func()) int {
	var running sync.WaitGroup
	var failed atomic.Int64
	for range writers {
		running.Go(func() {
			for wantsMore() {
				key, value := fmt.Sprint("bulk/", rand.Int63()), randomValue(bulkValueBytes)
				ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
				_, err := client.Put(ctx, key, value)
				cancel()
				if err != nil {
					failed.Add(1)
				} else {
					onSuccess()
				}
			}
		})
	}
	running.Wait()
	return int(failed.Load())
}
