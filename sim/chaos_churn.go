package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"weir/internal/base/draw"
)

// This file generates churn for random scenarios. Churn means the rare events that a long-lived cluster meets: machines
// that disappear, are reinstalled, or become slow or faulty, failing disks under stateful roles, and recoveries from
// quorum loss.
//
// The generate functions are pure, and return steps of a scenario, which are lines such as "at 7s reinstall random
// leader for 2s". The keyword of the action, here "reinstall", is the step's verb, and "random X" picks one node of the
// class X. An ordinary random scenario lasts for chaosLength, and one with a stateful pipeline for statefulLength.
//
// A seed determines one scenario. Each kind of event has its own random source, derived from the seed and a hash of the
// kind's name, so it does not affect the scenario's other steps.

// churnOdds sets how often each kind of event occurs: in one of every churnOdds scenarios that can have it.
const churnOdds = 3

// churnRand returns the random source for one kind of event, and whether the seed has that event.
func churnRand(seed uint64, kind string) (r *rand.Rand, hasEvent bool) {
	r = rand.New(rand.NewPCG(seed, draw.Hash(kind)))
	return r, r.IntN(churnOdds) == 0
}

// randomFaultTime returns a random start time for a fault. It leaves the first chaosWarmup of the scenario and the last
// chaosCooldown before end free.
func randomFaultTime(r *rand.Rand, end time.Duration) time.Duration {
	return randomMillis(r, int(chaosWarmup.Milliseconds()), int((end - chaosCooldown).Milliseconds()))
}

// generateEphemeral marks the given nodes as ephemeral, which means that they never become voters. It also destroys
// ("wipes") one of them with its disk, and replaces it with a fresh node.
func generateEphemeral(seed uint64, nodes string, length time.Duration) string {
	r, chosen := churnRand(seed, keywordEphemeral)
	if !chosen {
		return ""
	}
	return fmt.Sprintf("ephemeral %s\nat %v wipe random %s for %v\n", nodes, randomFaultTime(r, length), nodes, randomMillis(r, 200, 4000))
}

// generateReinstall makes one of the given nodes return under its old name with an empty disk. A reinstalled voter has
// lost its Raft state, so the quorum may not survive if another voter fails afterwards. To leave less of the run for
// that, the step takes the later of two random times.
func generateReinstall(seed uint64, length time.Duration, nodes ...string) string {
	r, chosen := churnRand(seed, verbReinstall)
	if !chosen {
		return ""
	}
	at := max(randomFaultTime(r, length), randomFaultTime(r, length))
	return fmt.Sprintf("at %v reinstall random %s for %v\n", at, randomChoice(r, nodes...), randomMillis(r, 200, 4000))
}

// generateStalls makes a voter stall again and again, as on a busy machine. The stalls are short enough that the voters
// must still elect a leader.
func generateStalls(seed uint64) string {
	r, chosen := churnRand(seed, verbStarve)
	if !chosen {
		return ""
	}
	longestStall := randomMillis(r, 500, int(maxToleratedStall.Milliseconds()))
	return fmt.Sprintf("every %v from %v until %v starve random voter %v for %v\n",
		randomMillis(r, 5000, 9000), chaosWarmup, chaosLength-chaosCooldown, longestStall, randomMillis(r, 1000, 4000))
}

// generateGateways puts one node of the given classes behind a NAT for a while, and one behind a firewall. Unless
// newcomer is empty, a node of that role also joins from behind a gateway that stays. Half of the scenarios without
// gateways have no relays either, so that their cuts last.
func generateGateways(seed uint64, length time.Duration, newcomer string, classes ...string) (text string) {
	r, chosen := churnRand(seed, verbNAT)
	if !chosen && r.IntN(2) == 0 {
		return "relay off\n"
	}
	if !chosen {
		return ""
	}
	for _, verb := range gatewayVerbs {
		at, duration := randomFaultTime(r, length), randomMillis(r, 2000, int(length.Milliseconds()))
		text += fmt.Sprintf("at %v %s random %s for %v\n", at, verb, randomChoice(r, classes...), duration)
	}
	if newcomer != "" {
		at := randomMillis(r, 1000, int(length.Milliseconds())/2)
		text += fmt.Sprintf("at %v add 1 %s behind %s\n", at, newcomer, randomChoice(r, gatewayVerbs...))
	}
	return text
}

// generateStateChurn returns the events for a stateful pipeline, on a cluster in which every node serves every role.
func generateStateChurn(seed uint64, nodes int) string {
	// The reinstalled node is the owner of a shard, the backup of a shard, or the leader.
	text := generateReinstall(seed, statefulLength, classOwner, classBackup, "leader") + generateOwnerDiskFault(seed) + generateStateRecovery(seed)
	text += generateGateways(seed, statefulLength, "", classOwner, classBackup, "leader")
	if nodes > 1 {
		// Make the last node, such as node-3, ephemeral.
		text += generateEphemeral(seed, nodeName(sharedNodePrefix, nodes), statefulLength)
	}
	return text
}

// generateOwnerDiskFault fills or hangs the disk of a shard's owner, for long enough that it must hand the shard over.
func generateOwnerDiskFault(seed uint64) string {
	r, chosen := churnRand(seed, "sick owner")
	if !chosen {
		return ""
	}
	duration := randomMillis(r, 11000, 14000)
	at := randomFaultTime(r, statefulLength-duration)
	fault := randomChoice(r, "full random owner", "lag random owner 1m", "lag random owner 1m except log")
	return fmt.Sprintf("at %v %s for %v\n", at, fault, duration)
}

// generateStateRecovery simulates quorum loss, and "weir cluster recover" on a voter whose Raft log lags by logLag. That
// log may be missing the latest reassignments of shards to nodes.
func generateStateRecovery(seed uint64) string {
	r, chosen := churnRand(seed, verbRecover)
	if !chosen {
		return ""
	}
	logLag := randomMillis(r, 0, 4000)
	duration := logLag + randomMillis(r, 6000, 9000)
	return fmt.Sprintf("at %v recover random voter behind %v for %v\n", randomFaultTime(r, statefulLength-duration), logLag, duration)
}

const (
	// degradationOdds sets how often each kind of degradation, such as a slow worker or a slow disk, occurs: in one of every
	// degradationOdds scenarios that can have it.
	degradationOdds = 3
	// maxDegradationTime is the longest degradation. It is twice health.HungWriteTimeout, after which weir treats a blocked
	// write as hung.
	maxDegradationTime = 20 * time.Second
)

// generateDegradations returns the steps that make machines slow, break them, or power them off. They use their own
// random source, so the other steps of the seed do not depend on them.
func generateDegradations(seed uint64, cluster generatedCluster) string {
	r := rand.New(rand.NewPCG(seed, draw.Hash("sickness")))
	// "lag" delays each sync of a disk, "break" makes a node fail every record, and "lose" powers off a whole machine.
	faults := []string{"slow random worker 300x", "lag random sink 15s except log"}
	// These faults need nodes with data directories. Without one, a node stores no dead letters, has no Raft log to sync,
	// and forgets its vote when it loses power.
	if cluster.hasDisks {
		faults = append(faults, "break random worker", "lag leader 700ms", "lose random voter")
	}
	var b strings.Builder
	for _, fault := range faults {
		if r.IntN(degradationOdds) > 0 {
			continue
		}
		if strings.HasPrefix(fault, verbLose) {
			// Distribute the nodes over three machines, so that there is a machine to power off.
			b.WriteString("machines 3\n")
		}
		duration := randomMillis(r, 2000, int(maxDegradationTime.Milliseconds()))
		at := randomMillis(r, int(chaosWarmup.Milliseconds()), int((chaosLength - duration).Milliseconds()))
		fmt.Fprintf(&b, "at %v %s for %v\n", at, fault, duration)
	}
	return b.String()
}
