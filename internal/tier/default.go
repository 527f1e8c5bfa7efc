//go:build !e2e && !soak && !figures

package tier

// Running is the tier that the build tags select.
const Running = Default
