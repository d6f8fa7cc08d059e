// This file has precise timers. Every delayed packet and every sync waits for one, so their
// lateness ends up in the measured latencies.

package main

import (
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const ms = time.Millisecond

// A timer is a timer of the kernel, which Go's poller waits for through the file.
type timer struct {
	descriptor int
	file       *os.File
}

// idleTimers holds timers for reuse.
var idleTimers = make(chan timer, 256)

// noise records how late the timers fire.
var noise lateness

// sleepUntil uses a timer of the kernel, because time.Sleep can be a whole millisecond late.
func sleepUntil(due time.Time) {
	wait := time.Until(due)
	if wait <= 0 {
		return
	}
	var t timer
	select {
	case t = <-idleTimers:
	default:
		flags := unix.TFD_NONBLOCK | unix.TFD_CLOEXEC
		t.descriptor = must(unix.TimerfdCreate(unix.CLOCK_MONOTONIC, flags))
		t.file = os.NewFile(uintptr(t.descriptor), "timer")
	}
	expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(wait))}
	check(unix.TimerfdSettime(t.descriptor, 0, &expiry, nil))
	must(t.file.Read(make([]byte, 8)))
	noise.add(time.Since(due))
	select {
	case idleTimers <- t:
	default:
		t.file.Close()
	}
}

type lateness struct {
	mutex  sync.Mutex
	delays []time.Duration
}

func (l *lateness) add(delay time.Duration) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.delays = append(l.delays, delay)
}

func (l *lateness) quantileMs(quantile float64) float64 {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return quantileMs(l.delays, quantile)
}

// noSamples takes the place of a figure when there is nothing to compute it from.
const noSamples = -1

// quantileMs sorts the durations, and returns a quantile of them in milliseconds.
func quantileMs(durations []time.Duration, quantile float64) float64 {
	if len(durations) == 0 {
		return noSamples
	}
	slices.Sort(durations)
	return milliseconds(durations[int(quantile*float64(len(durations)-1)+0.5)])
}

func milliseconds(duration time.Duration) float64 {
	return float64(duration) / float64(ms)
}
