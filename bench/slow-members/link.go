// This file simulates the network. A link carries IP packets, so the members run the kernel's own
// TCP over it, with the slow start, windows, and retransmissions that a proxy of bytes would hide.
// The kernel's netem could do the same, but many kernels are built without it.

package main

import (
	"encoding/binary"
	"math/rand"
	"os"
	"slices"
	"sync"
	"time"
)

// A link carries packets in one direction, from one member to another.
type link struct {
	mutex        sync.Mutex
	shape        shape
	busyUntil    time.Time // when the last accepted packet has been transmitted
	carriedBytes int
	inFlight     chan packet
}

// A shape says how a link treats packets.
type shape struct {
	delay          time.Duration // in this direction only
	mbitPerSecond  float64       // zero means unlimited
	loss           float64       // the share of packets that are dropped, so 1 cuts the link
	blocksPeerPort bool          // like a firewall, allows only connections from the other end
}

type packet struct {
	due  time.Time
	data []byte
}

// A saturated link queues packets for this long, and drops the rest.
const queueTimeMax = 100 * ms

// newLink returns a link that delivers packets to a member's network device.
func newLink(device *os.File) *link {
	l := &link{inFlight: make(chan packet, 1<<14)}
	go func() {
		for packet := range l.inFlight {
			sleepUntil(packet.due)
			device.Write(packet.data) // An error is one more lost packet.
		}
	}()
	return l
}

func (l *link) reshape(change func(*shape)) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	change(&l.shape)
}

func (l *link) carried() (bytes int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.carriedBytes
}

// send queues a TCP packet for delivery, or drops it.
func (l *link) send(data []byte) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	now := time.Now()
	if l.busyUntil.Before(now) {
		l.busyUntil = now
	}
	isLost := rand.Float64() < l.shape.loss
	isBlocked := l.shape.blocksPeerPort && destinationPort(data) == peerPort
	if isLost || isBlocked || l.busyUntil.Sub(now) > queueTimeMax {
		return
	}
	if l.shape.mbitPerSecond > 0 {
		nanos := float64(len(data)) * 8000 / l.shape.mbitPerSecond
		l.busyUntil = l.busyUntil.Add(time.Duration(nanos))
	}
	select {
	case l.inFlight <- packet{l.busyUntil.Add(l.shape.delay), slices.Clone(data)}:
		l.carriedBytes += len(data)
	default:
	}
}

// route passes each TCP packet that a member sends to the link for its destination.
func route(from *member) {
	buffer := make([]byte, 2048)
	for {
		length, err := from.device.Read(buffer)
		if err != nil {
			return
		}
		if data := buffer[:length]; isTCP(data) {
			if link := from.links[destinationHost(data)]; link != nil {
				link.send(data)
			}
		}
	}
}

// isTCP reports whether a packet is IPv4 and has a TCP header.
func isTCP(data []byte) bool {
	return len(data) >= 40 && data[0]>>4 == 4 && data[9] == 6
}

// destinationHost returns the last byte of the destination address.
func destinationHost(data []byte) int {
	return int(data[19])
}

func destinationPort(data []byte) uint16 {
	ipHeaderBytes := (data[0] & 15) * 4
	return binary.BigEndian.Uint16(data[ipHeaderBytes+2:])
}
