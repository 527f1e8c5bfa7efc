//go:build e2e

package tier

// Running is the tier that the build tags select.
const Running = E2E
