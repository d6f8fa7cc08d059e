// This file measures latency in a cluster without a fault, next to the lowest that Raft allows.

package main

import (
	"slices"
	"time"
)

type healthyResult struct {
	Latencies []latency // in the order of healthyCalls
	Elections int
}

type latency struct {
	AloneMs       float64 // the median with one call at a time
	LoadedMs      float64 // the median under load
	LoadedP99Ms   float64
	FailedPercent float64
}

// A callKind is an operation at a member.
type callKind struct {
	operation operation
	member    int
}

var healthyCalls = []callKind{
	{put, firstLeader}, {put, follower}, {get, firstLeader}, {get, follower},
}

// measureHealthy makes one call at a time for 5 seconds, and then runs the full load for 10.
func measureHealthy(work job, l layout) healthyResult {
	c := startCluster(work)
	defer c.stop()
	load := newLoad(c, firstLeader)
	c.apply(l)
	time.Sleep(2 * time.Second)
	firstTerm := c.term()

	aloneStart := time.Now()
	for time.Since(aloneStart) < 5*time.Second {
		for _, member := range []int{firstLeader, follower} {
			for _, op := range []operation{put, get, renew} {
				load.call(op, member)
				// The next call shouldn't find a member that is still busy with this one.
				time.Sleep(l.syncTime + l.roundTrip/2)
			}
		}
	}
	loadStart := time.Now()
	load.runUntil(loadStart.Add(10*time.Second), fullRate)

	figures := healthyResult{Elections: c.term() - firstTerm}
	for _, kind := range healthyCalls {
		calls := load.recorded().of(kind.operation).at(kind.member)
		loaded := calls.where(func(call sample) bool { return !call.start.Before(loadStart) })
		figures.Latencies = append(figures.Latencies, latency{
			AloneMs:       calls.startedBetween(aloneStart, loadStart).medianMs(),
			LoadedMs:      loaded.medianMs(),
			LoadedP99Ms:   loaded.quantileMs(0.99),
			FailedPercent: calls.percent(hasFailed),
		})
	}
	return figures
}

// lowerBound returns the time that Raft needs for a call if it doesn't rely on clocks, and if the
// leader isn't the far member. For example, a put at a follower travels to the leader and back, and
// in between the leader waits for a round trip to a majority and for a sync.
func (l layout) lowerBound(kind callKind, members int) time.Duration {
	leader := firstLeader
	if l.farRoundTrip > 0 && l.farMember == firstLeader {
		leader = follower
	}
	var roundTrips []time.Duration
	for member := range members {
		roundTrips = append(roundTrips, l.roundTripBetween(leader, member))
	}
	slices.Sort(roundTrips)
	toMajority := roundTrips[members/2]
	toLeader := l.roundTripBetween(kind.member, leader)
	switch {
	case kind.operation == put:
		return toLeader + toMajority + l.syncTime
	case members == 3 && kind.member != leader:
		return toLeader // The follower and the leader are a majority by themselves.
	default:
		return toLeader + toMajority
	}
}
