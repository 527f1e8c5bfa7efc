//go:build e2e

package tier

// Running is the tier that the build tags select.
var Running = E2E
