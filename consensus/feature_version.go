package consensus

import "weir/consensus/state"

// RulesCache is the feature version of the response cache, and of the other features that came with it.
const RulesCache = state.RulesCache
