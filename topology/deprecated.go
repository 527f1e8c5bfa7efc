package topology

// LayoutVersion numbers the algorithm of ComputeFor.
//
// Deprecated: Every release computes the same links for a pipeline that it can run, so there is nothing to compare.
const LayoutVersion = 1
