//go:build soak

package tier

// Running is the tier that the build tags select.
var Running = Soak
