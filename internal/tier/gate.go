//go:build gate

package tier

// Running is the test tier that the build tags select: here that of make gate, which extends the default tests with
// the slow ones, the README's examples and more.
var Running = Gate
