//go:build gate

package tier

// Running is the tier that the build tags select.
var Running = Gate
