//go:build !gate && !e2e && !soak && !figures

package tier

// Running is the tier that the build tags select. The script .ci/tier overrides it with a linker flag instead of a
// tag, so that no test has to be recompiled.
var Running = Default
