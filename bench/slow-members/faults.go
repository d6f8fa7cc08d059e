// This file injects the faults.

package main

import (
	"syscall"
	"time"
)

// A fault makes a member sick until the end. A fault that only changes disks or links can return
// immediately, because the caller repairs those at the end.
type fault func(c *cluster, sick *member, end time.Time)

func noFault(*cluster, *member, time.Time) {}

func slowDisk(_ *cluster, sick *member, _ time.Time) {
	sick.disk.setSyncTime(200 * ms)
}

func allDisksSlow(c *cluster, _ *member, end time.Time) {
	for _, m := range c.members {
		slowDisk(c, m, end)
	}
}

func stallingDisk(_ *cluster, sick *member, end time.Time) {
	for start := time.Now(); start.Before(end); start = start.Add(10 * time.Second) {
		sleepUntil(start)
		sick.disk.stallUntil(start.Add(3 * time.Second))
	}
}

func hang(_ *cluster, sick *member, end time.Time) {
	check(sick.process.Process.Signal(syscall.SIGSTOP))
	sleepUntil(end)
	check(sick.process.Process.Signal(syscall.SIGCONT))
}

// throttledCPU acts like a container that uses up its CPU quota early in each period.
func throttledCPU(c *cluster, sick *member, end time.Time) {
	for time.Now().Before(end) {
		hang(c, sick, time.Now().Add(90*ms))
		sleepUntil(time.Now().Add(10 * ms))
	}
}

// hiccups stops each member in turn, starting with the leader.
func hiccups(c *cluster, _ *member, end time.Time) {
	start := time.Now()
	for turn := 0; start.Before(end); turn++ {
		sleepUntil(start)
		hang(c, c.members[turn%len(c.members)], start.Add(300*ms))
		start = start.Add(2 * time.Second)
	}
}

func slowLinks(c *cluster, sick *member, _ time.Time) {
	c.reshapeLinksOf(sick, func(s *shape) { s.delay = 100 * ms })
}

// narrowLinks leaves a leader slightly less bandwidth than the full load needs.
func narrowLinks(c *cluster, sick *member, _ time.Time) {
	c.reshapeLinksOf(sick, func(s *shape) { s.mbitPerSecond = 1 })
}

func lossyLinks(c *cluster, sick *member, _ time.Time) {
	c.reshapeLinksOf(sick, func(s *shape) { s.loss = 0.1 })
}

func cutOff(c *cluster, sick *member, _ time.Time) {
	c.reshapeLinksOf(sick, func(s *shape) { s.loss = 1 })
}

// cutLink leaves only the links of one follower intact. With three members, that cuts a single
// link, between the leader and the sick follower.
func cutLink(c *cluster, _ *member, _ time.Time) {
	hub := c.members[otherFollower]
	for _, from := range c.members {
		for _, to := range c.members {
			if from != hub && to != hub {
				from.linkTo(to).reshape(func(s *shape) { s.loss = 1 })
			}
		}
	}
}

func shutPeerPort(c *cluster, sick *member, _ time.Time) {
	for _, m := range c.members {
		m.linkTo(sick).reshape(func(s *shape) { s.blocksPeerPort = true })
	}
}

func cannotDialLeader(c *cluster, sick *member, _ time.Time) {
	sick.linkTo(c.members[firstLeader]).reshape(func(s *shape) { s.blocksPeerPort = true })
}
