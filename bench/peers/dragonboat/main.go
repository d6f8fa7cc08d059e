// Command dragonboat runs three nodes of dragonboat with many groups in one process, and clients
// that propose to them. `raft-bench groups` builds and starts it.
//
// Arguments: a directory, the number of groups, three addresses. It prints "ready" when every group
// has a leader. Each line on standard input, "CLIENTS MILLISECONDS BYTES", is answered by one with
// the number of commands, the nanoseconds that they took together, and the latencies, as
// MICROSECONDS:COMMANDS.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"
)

// count counts commands, and answers nothing.
type count struct{ n uint64 }

func (c *count) Update(sm.Entry) (sm.Result, error)      { c.n++; return sm.Result{}, nil }
func (c *count) Lookup(interface{}) (interface{}, error) { return c.n, nil }
func (c *count) SaveSnapshot(w io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	_, err := fmt.Fprint(w, c.n)
	return err
}
func (c *count) RecoverFromSnapshot(r io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	_, err := fmt.Fscan(r, &c.n)
	return err
}
func (c *count) Close() error { return nil }

func main() {
	for _, name := range []string{"raft", "rsm", "transport", "grpc", "dragonboat", "logdb", "tan", "config"} {
		logger.GetLogger(name).SetLevel(logger.ERROR)
	}
	directory, addresses := os.Args[1], os.Args[3:]
	groups, err := strconv.ParseUint(os.Args[2], 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	nodes := start(directory, groups, addresses)
	leaders := make([]*dragonboat.NodeHost, groups)
	for group := range leaders {
		leaders[group] = leader(nodes, uint64(group)+1)
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var clients, milliseconds, bytes int
		if _, err := fmt.Sscan(lines.Text(), &clients, &milliseconds, &bytes); err != nil {
			log.Fatal(err)
		}
		run(leaders, clients, time.Duration(milliseconds)*time.Millisecond, make([]byte, bytes))
	}
	for _, node := range nodes {
		node.Close()
	}
}

// start starts the nodes, and all groups on each of them.
func start(directory string, groups uint64, addresses []string) []*dragonboat.NodeHost {
	members := make(map[uint64]dragonboat.Target)
	for i, address := range addresses {
		members[uint64(i)+1] = address
	}
	// With one group, tan is the faster of its logs. It has files for each group, so many groups need
	// the other one, which is the default.
	var expert config.ExpertConfig
	if groups == 1 {
		expert.LogDBFactory = tan.Factory
	}
	nodes := make([]*dragonboat.NodeHost, 0, len(addresses))
	for i, address := range addresses {
		place := filepath.Join(directory, strconv.Itoa(i+1))
		node, err := dragonboat.NewNodeHost(config.NodeHostConfig{
			WALDir:         place,
			NodeHostDir:    place,
			RTTMillisecond: 10,
			RaftAddress:    address,
			Expert:         expert,
		})
		if err != nil {
			log.Fatal(err)
		}
		nodes = append(nodes, node)
	}
	for group := uint64(1); group <= groups; group++ {
		for i, node := range nodes {
			create := func(uint64, uint64) sm.IStateMachine { return &count{} }
			// The times are those of this project: a heartbeat each 100 ms, elections after 1 s.
			replica := config.Config{
				ReplicaID: uint64(i) + 1, ShardID: group, ElectionRTT: 100, HeartbeatRTT: 10,
				CheckQuorum: true, PreVote: true,
			}
			if err := node.StartReplica(members, false, create, replica); err != nil {
				log.Fatal(err)
			}
		}
	}
	return nodes
}

// leader waits until a group has a leader.
func leader(nodes []*dragonboat.NodeHost, group uint64) *dragonboat.NodeHost {
	for {
		if id, _, known, err := nodes[0].GetLeaderID(group); err == nil && known && id > 0 {
			return nodes[id-1]
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// run lets every client propose one command after the other until the time is over.
func run(leaders []*dragonboat.NodeHost, clients int, length time.Duration, command []byte) {
	began := time.Now()
	end := began.Add(length)
	times := make([][]time.Duration, clients)
	var all sync.WaitGroup
	for client := range times {
		all.Add(1)
		go func() {
			defer all.Done()
			group := client % len(leaders)
			node := leaders[group]
			session := node.GetNoOPSession(uint64(group) + 1)
			for before := time.Now(); before.Before(end); {
				wait, cancel := context.WithTimeout(context.Background(), 10*time.Second)
				_, err := node.SyncPropose(wait, session, command)
				cancel()
				if dragonboat.IsTempError(err) {
					continue // the time counts, the command does not
				}
				if err != nil {
					log.Fatal(err)
				}
				after := time.Now()
				times[client] = append(times[client], after.Sub(before))
				before = after
			}
		}()
	}
	all.Wait()
	took, commands, latencies := time.Since(began), 0, make(map[int64]int)
	for _, one := range times {
		commands += len(one)
		for _, time := range one {
			latencies[time.Microseconds()]++
		}
	}
	var out strings.Builder
	fmt.Fprint(&out, commands, " ", took.Nanoseconds())
	for microseconds, commands := range latencies {
		fmt.Fprint(&out, " ", microseconds, ":", commands)
	}
	fmt.Println(out.String())
}
