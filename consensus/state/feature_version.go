package state

import (
	"fmt"
	"slices"

	"weir/internal/formatversion"
	"weir/topology"
)

// The feature version makes rolling upgrades safe. It is stored in State.FeatureVersion.
//
// A log entry must mean the same to every release that ever applies it, or the nodes' States would diverge. A new kind
// of command, a new meaning of a command or a new field of the State therefore takes effect only from a certain
// feature version on. Package formatversion lists the versions, and TestRecordedLogs pins the behavior of each.
//
// The previous release supports all present versions. A new one needs a gossip.Capability, and must not be proposed
// before every node has announced that.

// BaselineFeatureVersion is the feature version of a new cluster. Higher versions are adopted only on demand.
const BaselineFeatureVersion = formatversion.Baseline

// NewestFeatureVersion returns the newest feature version that this release supports.
func NewestFeatureVersion() int { return formatversion.NewestFeature }

// NewestVersion returns the highest storage format version (State.Version) that this release can read.
func NewestVersion() int { return VersionFirst + NewestFeatureVersion() }

// RaiseFeatureVersion returns a command that raises the cluster's feature version. All nodes must support the new version, because an
// older release stops at this entry.
func RaiseFeatureVersion(version int) Command {
	return Command{Version: commandVersion, Kind: kindRaiseFeatureVersion, FeatureVersion: version}
}

// raiseFeatureVersion applies RaiseFeatureVersion, and never lowers the version. State.Version increases with it, so that
// an older release rejects the State when it finds it in a store or a snapshot.
func (s *State) raiseFeatureVersion(version int) error {
	if version > NewestFeatureVersion() {
		return fmt.Errorf("entry %d: %w: it requires feature version %d", s.Index, ErrCannotApply, version)
	}
	s.FeatureVersion = max(s.FeatureVersion, version)
	s.Version = VersionFirst + s.FeatureVersion
	return nil
}

// stripUnsupported returns p without the fields that the current feature version does not include.
func (s *State) stripUnsupported(p topology.Pipeline) topology.Pipeline {
	if s.FeatureVersion < 1 { // feature version 1 introduced edge compression and role settings
		p.Compress, p.Roles = nil, slices.Clone(p.Roles)
		for i := range p.Roles {
			p.Roles[i].Settings = nil
		}
	}
	return p
}

// NeedsBacklog reports whether a tap's job limits are too high for releases before 0.4.0, which have no backlog. Those
// releases allow 10,000 jobs and maxAcceptBytes (4 MiB) in total. The constant for 10,000 is named JobsMaxUnset, because
// they stored that number if the user had set no limit.
//
// A pipeline file that sets only `max: 10000` gets BacklogBytesDefault as its byte limit, which exceeds maxAcceptBytes.
// The user has not asked for that many bytes, so these limits do not count as too high.
func NeedsBacklog(limits topology.Jobs) bool {
	hasDefaultLimits := limits.Max == JobsMaxUnset && limits.Bytes == BacklogBytesDefault
	return limits.Max > JobsMaxUnset || limits.Bytes > maxAcceptBytes && !hasDefaultLimits
}
