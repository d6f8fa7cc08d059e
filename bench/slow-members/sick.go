// This file measures what clients notice while one member has a fault.

package main

import (
	"sync"
	"time"
)

const (
	// A measurement has three phases, all under the same load.
	timeBeforeFault = 2 * time.Second
	faultTime       = 17 * time.Second
	timeAfterFault  = 5 * time.Second

	// reactionTime is how long a cluster gets to adapt before the "late" figures start.
	reactionTime = 10 * time.Second
	// A call is slow if it takes this much longer than the median put before the fault.
	slowMarginMs = 50
	// A call that has waited this long when the fault ends counts as failed, because it might have
	// succeeded only thanks to the repair.
	stuckTime = time.Second
)

// A sickness is a fault at one member, with the load under which it's measured.
type sickness struct {
	member         int
	inject         fault
	callsPerSecond float64
}

type sickResult struct {
	// These figures are from the client of the sick member. The percentile covers puts and gets.
	SickPutMs float64
	SickP99Ms float64
	// These are from the clients of the other members.
	HealthyPutMs     float64
	LateHealthyPutMs float64
	// These cover the puts and gets of the client with all endpoints. Slow includes failed.
	SlowPercent       float64
	LateSlowPercent   float64
	LateFailedPercent float64

	Elections int
}

func measureSick(work job, s sickness) sickResult {
	c := startCluster(work)
	defer c.stop()
	load := newLoad(c, otherFollower)
	c.apply(zones)
	firstTerm := c.term()

	start := time.Now()
	faultStart := start.Add(timeBeforeFault)
	faultEnd := faultStart.Add(faultTime)
	var injector sync.WaitGroup
	injector.Go(func() {
		sleepUntil(faultStart)
		s.inject(c, c.members[s.member], faultEnd)
		sleepUntil(faultEnd)
		c.apply(zones)
	})
	load.runUntil(faultEnd.Add(timeAfterFault), s.callsPerSecond)
	injector.Wait()

	figures := summarizeFault(load.recorded(), s.member, faultStart)
	figures.Elections = c.term() - firstTerm
	return figures
}

func summarizeFault(calls samples, sickMember int, faultStart time.Time) sickResult {
	lateStart, faultEnd := faultStart.Add(reactionTime), faultStart.Add(faultTime)
	// The calls just before the fault are left out, because it can still catch them.
	before := calls.startedBetween(faultStart.Add(-timeBeforeFault), faultStart.Add(-500*ms))
	slowMs := before.of(put).medianMs() + slowMarginMs
	isSlow := func(call sample) bool { return call.hasFailed || milliseconds(call.took) > slowMs }
	isFailedOrStuck := func(call sample) bool {
		return call.hasFailed || call.start.Add(call.took).After(faultEnd)
	}

	during := calls.startedBetween(faultStart, faultEnd).of(put, get)
	atSick, atAll := during.at(sickMember), during.at(allEndpoints)
	healthyPuts := during.of(put).where(func(call sample) bool {
		return call.target != sickMember && call.target != allEndpoints
	})
	lateAtAll := atAll.startedBetween(lateStart, faultEnd)
	decidedLateAtAll := atAll.startedBetween(lateStart, faultEnd.Add(-stuckTime))
	return sickResult{
		SickPutMs:         atSick.of(put).medianMs(),
		SickP99Ms:         atSick.quantileMs(0.99),
		HealthyPutMs:      healthyPuts.medianMs(),
		LateHealthyPutMs:  healthyPuts.startedBetween(lateStart, faultEnd).medianMs(),
		SlowPercent:       atAll.percent(isSlow),
		LateSlowPercent:   lateAtAll.percent(isSlow),
		LateFailedPercent: decidedLateAtAll.percent(isFailedOrStuck),
	}
}
