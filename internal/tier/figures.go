//go:build figures

package tier

// Running is the tier that the build tags select.
var Running = Figures
