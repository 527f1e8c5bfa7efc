//go:build !gate && !e2e && !soak && !figures

package tier

// Running is the tier that the build tags select. .ci/tier sets it in the linker instead, so that no test is compiled again.
var Running = Default
