//go:build exactsim

// Command weir-sim is "weir sim" with an edited Go runtime, in which a seed replays exactly. Its random numbers are
// predictable, so it can do nothing but simulate.
//
//	make sim-exact
package main

import "weir/internal/cli"

func main() { cli.SimMain() }
