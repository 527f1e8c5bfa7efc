package topology

// LayoutVersion is the version of the algorithm that ComputeFor uses.
//
// Deprecated: Every release computes the same links for a pipeline that it can run, so there is nothing to compare.
const LayoutVersion = 1
