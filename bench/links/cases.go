//go:build linux

package main

import (
	"slices"
	"strings"
)

// tool names one of the transports that the benchmark compares. weir takes part several times: with each of the
// compression settings auto, off, s2 and zstd, as an earlier release (weirPrevious), and on indirect paths.
type tool string

const (
	weirAuto     tool = "weir auto"
	weirOff      tool = "weir off"
	weirS2       tool = "weir s2"
	weirZstd     tool = "weir zstd"
	weirPrevious tool = "weir before"
	weirRelayed  tool = "weir relayed"
	weirSSH      tool = "weir ssh"
	natsPlain    tool = "NATS plain"
	natsTLS      tool = "NATS TLS"
	jetStream    tool = "JetStream"
	grpcTLS      tool = "gRPC"
	rawQUIC      tool = "raw QUIC"
)

func (t tool) isWeir() bool { return strings.HasPrefix(string(t), "weir ") }
func (t tool) isNATS() bool { return t == natsPlain || t == natsTLS || t == jetStream }

// The kinds of record data have the same names as in `weir bench --data`.
const (
	dataText   = "text"
	dataRandom = "random"
)

// benchCase is one scenario of the benchmark: a load, the network that it is sent over, the tools to compare, and the
// targets that weir should meet.
type benchCase struct {
	name            string
	network         networkProfile
	dataKind        string // dataText or dataRandom
	recordBytes     int    // bytes of a record
	isLightLoad     bool   // send records at a low, fixed rate, and report latency instead of throughput
	bulkRecordBytes int    // record size of a second edge that runs at full load as background traffic; 0 for none
	tools           []tool

	minRatios         map[tool]float64 // targets for the throughput of weirAuto, as multiples of other tools' throughput
	minShares         map[tool]float64 // targets for other tools, as fractions of the throughput of weirAuto
	minBytesPerSecond float64          // target for the throughput of weirAuto; 0 for none
}

func allCases() []benchCase {
	const KiB, MiB = 1 << 10, 1 << 20
	var (
		allTools           = []tool{weirAuto, weirOff, weirPrevious, natsPlain, natsTLS, jetStream, grpcTLS, rawQUIC}
		largeRecordTools   = []tool{weirAuto, weirOff, grpcTLS}
		wanTools           = []tool{weirAuto, weirOff, grpcTLS, rawQUIC}
		pathTools          = []tool{weirAuto, weirPrevious, weirRelayed, weirSSH}
		directTargets      = map[tool]float64{weirPrevious: 0.95}
		indirectTargets    = map[tool]float64{weirRelayed: 0.4, weirSSH: 0.25}
		smallRecordTargets = map[tool]float64{natsPlain: 1.5}
		textTargets        = map[tool]float64{natsPlain: 1, grpcTLS: 1.2, rawQUIC: 0.9}
	)
	return []benchCase{
		{name: "128B-text", dataKind: dataText, recordBytes: 128, tools: allTools, minRatios: smallRecordTargets},
		{name: "128B-random", dataKind: dataRandom, recordBytes: 128, tools: allTools, minRatios: smallRecordTargets},
		{name: "1KiB-text", dataKind: dataText, recordBytes: KiB, tools: allTools, minRatios: textTargets},
		{name: "1KiB-random", dataKind: dataRandom, recordBytes: KiB, tools: allTools},
		{name: "16KiB-text", dataKind: dataText, recordBytes: 16 * KiB, tools: allTools, minRatios: textTargets},
		{name: "16KiB-random", dataKind: dataRandom, recordBytes: 16 * KiB, tools: allTools,
			minRatios: map[tool]float64{grpcTLS: 0.9, weirOff: 0.97, rawQUIC: 0.9}},
		{name: "1MiB-text", dataKind: dataText, recordBytes: MiB, tools: largeRecordTools},
		{name: "1MiB-random", dataKind: dataRandom, recordBytes: MiB, tools: largeRecordTools},
		{name: "16MiB-text", dataKind: dataText, recordBytes: 16 * MiB, tools: largeRecordTools},
		{name: "16MiB-random", dataKind: dataRandom, recordBytes: 16 * MiB, tools: largeRecordTools},
		// Raw QUIC, the last of allTools, has no records whose latency could be measured.
		{name: "light", dataKind: dataText, recordBytes: 128, isLightLoad: true, tools: allTools[:len(allTools)-1]},
		// The cases named "beside-..." measure the latency of small records while large ones saturate a second edge. They run
		// only weirAuto and weirOff, the first two elements of largeRecordTools.
		{name: "beside-16MiB-text", dataKind: dataText, recordBytes: 128, isLightLoad: true, bulkRecordBytes: 16 * MiB, tools: largeRecordTools[:2]},
		{name: "beside-16MiB-random", dataKind: dataRandom, recordBytes: 128, isLightLoad: true, bulkRecordBytes: 16 * MiB, tools: largeRecordTools[:2]},
		// The cases named "paths-..." compare a direct link with one through a relay, and with one through ssh.
		{name: "paths-text", network: vpnNetwork, dataKind: dataText, recordBytes: KiB, tools: pathTools,
			minRatios: directTargets, minShares: indirectTargets},
		{name: "paths-random", network: vpnNetwork, dataKind: dataRandom, recordBytes: KiB, tools: pathTools,
			minRatios: directTargets, minShares: indirectTargets},
		// The remaining cases emulate a network with a long delay, with packet loss as well, or with little bandwidth.
		{name: "far-text", network: distantNetwork, dataKind: dataText, recordBytes: KiB, tools: append(slices.Clone(wanTools), weirPrevious),
			minBytesPerSecond: 40e6},
		{name: "far-random", network: distantNetwork, dataKind: dataRandom, recordBytes: KiB, tools: wanTools, minRatios: map[tool]float64{rawQUIC: 0.8}},
		{name: "far-light", network: distantNetwork, dataKind: dataText, recordBytes: 128, isLightLoad: true, tools: []tool{weirAuto, grpcTLS}},
		{name: "lossy-text", network: lossyNetwork, dataKind: dataText, recordBytes: KiB, tools: wanTools},
		{name: "lossy-random", network: lossyNetwork, dataKind: dataRandom, recordBytes: KiB, tools: wanTools},
		// The target exceeds the network's bandwidth, because weir should compress text by a factor of at least 2.5.
		{name: "slow-text", network: slowNetwork, dataKind: dataText, recordBytes: KiB,
			tools: slices.Insert(slices.Clone(wanTools), 2, weirS2, weirZstd), minBytesPerSecond: 2.5 * slowNetwork.bitsPerSecond / 8},
		{name: "slow-random", network: slowNetwork, dataKind: dataRandom, recordBytes: KiB, tools: wanTools},
	}
}
