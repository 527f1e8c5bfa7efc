//go:build linux

package main

import (
	"slices"
	"strings"
)

// tool is a way to move records.
type tool string

const (
	weirAuto   tool = "weir auto"
	weirOff    tool = "weir off"
	weirS2     tool = "weir s2"
	weirZstd   tool = "weir zstd"
	weirBefore tool = "weir before"
	natsPlain  tool = "NATS plain"
	natsTLS    tool = "NATS TLS"
	jetStream  tool = "JetStream"
	grpcTLS    tool = "gRPC"
	rawQUIC    tool = "raw QUIC"
)

func (t tool) isWeir() bool { return strings.HasPrefix(string(t), "weir ") }
func (t tool) isNATS() bool { return t == natsPlain || t == natsTLS || t == jetStream }

// The kinds of data, as weir bench names them.
const (
	text   = "text"
	random = "random"
)

// benchCase is a load on a path.
type benchCase struct {
	name  string
	path  path
	data  string
	size  int  // bytes of a record
	light bool // a record is sent each lightEvery, and its latency counts
	bulk  int  // bytes of the records that a second edge carries at full load; 0 = there is none
	tools []tool

	ratios map[tool]float64 // the least rate of weir auto, as a multiple of that of a tool
	rate   float64          // the least bytes a second of weir auto
}

func allCases() []benchCase {
	const KiB, MiB = 1 << 10, 1 << 20
	var (
		all   = []tool{weirAuto, weirOff, weirBefore, natsPlain, natsTLS, jetStream, grpcTLS, rawQUIC}
		large = []tool{weirAuto, weirOff, grpcTLS}
		far   = []tool{weirAuto, weirOff, grpcTLS, rawQUIC}
		small = map[tool]float64{natsPlain: 1.5}
		texts = map[tool]float64{natsPlain: 1, grpcTLS: 1.2, rawQUIC: 0.9}
	)
	return []benchCase{
		{name: "128B-text", data: text, size: 128, tools: all, ratios: small},
		{name: "128B-random", data: random, size: 128, tools: all, ratios: small},
		{name: "1KiB-text", data: text, size: KiB, tools: all, ratios: texts},
		{name: "1KiB-random", data: random, size: KiB, tools: all},
		{name: "16KiB-text", data: text, size: 16 * KiB, tools: all, ratios: texts},
		{name: "16KiB-random", data: random, size: 16 * KiB, tools: all, ratios: map[tool]float64{grpcTLS: 0.9, weirOff: 0.97, rawQUIC: 0.9}},
		{name: "1MiB-text", data: text, size: MiB, tools: large},
		{name: "1MiB-random", data: random, size: MiB, tools: large},
		{name: "16MiB-text", data: text, size: 16 * MiB, tools: large},
		{name: "16MiB-random", data: random, size: 16 * MiB, tools: large},
		{name: "light", data: text, size: 128, light: true, tools: all[:len(all)-1]},
		{name: "beside-16MiB-text", data: text, size: 128, light: true, bulk: 16 * MiB, tools: large[:2]},
		{name: "beside-16MiB-random", data: random, size: 128, light: true, bulk: 16 * MiB, tools: large[:2]},
		{name: "far-text", path: distant, data: text, size: KiB, tools: far, rate: 40e6},
		{name: "far-random", path: distant, data: random, size: KiB, tools: far, ratios: map[tool]float64{rawQUIC: 0.8}},
		{name: "far-light", path: distant, data: text, size: 128, light: true, tools: []tool{weirAuto, grpcTLS}},
		{name: "lossy-text", path: lossy, data: text, size: KiB, tools: far},
		{name: "lossy-random", path: lossy, data: random, size: KiB, tools: far},
		{name: "slow-text", path: slow, data: text, size: KiB, tools: slices.Insert(slices.Clone(far), 2, weirS2, weirZstd), rate: 2.5 * slow.bits / 8},
		{name: "slow-random", path: slow, data: random, size: KiB, tools: far},
	}
}
