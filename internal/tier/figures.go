//go:build figures

package tier

// Running is the test tier that the build tags select: here the benchmarks that measure the documented time and memory
// figures.
var Running = Figures
