/*
 * A Spin model of elections, replication and single-server changes, as hashicorp/raft does them and with weir's
 * adjustments. check.sh runs it. ../DESIGN.md has the arguments, and lists what the model leaves out.
 *
 * Each server is a process, and each step is one local event or one RPC. The search tries every order of the steps.
 * A lost request is a step that is not taken. A lost response is a step that changes only the receiver. A server that
 * crashes keeps its term, its vote and its log, and stays down for as long as it takes no step.
 *
 * The properties are named by the variables that the assertions test:
 *
 *   oneLeaderPerTerm      No two servers win the same term.
 *   committedEntriesKept  No two entries commit at one index, and a leader has all that earlier terms have committed.
 *   majorityCanElect      Whichever servers die, a surviving majority includes one that can win an election.
 *
 * Each of these macros changes one rule, and must lead to a counterexample:
 *
 *   CHECK_MEMBERSHIP      A voter rejects a candidate that its configuration lacks, as without skipMembershipCheck.
 *   COUNT_ANY_VOTE        A candidate also counts the votes of servers that its own configuration lacks.
 *   STORE_REMOVAL         A server stores its removal before that has committed, as without hasUncommittedRemoval.
 *   PROBATION_IF_EVEN     A promotion starts a probation also if the old number of voters is even.
 *   FORGET_FALSE_ACK      An ack on behalf of a new voter does not force the next change to be its removal.
 *   OVERLAP_CHANGES       A leader starts a change before the previous one has committed.
 *   CHANGE_BEFORE_COMMIT  A leader starts a change before it has committed an entry of its own term.
 *   FAST_PATH             A heartbeat is handled beside the library's main loop, as with SetHeartbeatHandler.
 *   TORN_VOTE             A vote's term and candidate are stored one after the other, as without atomicVoteStore.
 *
 * LATE_VOTES adds heartbeats, votes that arrive late, and repeated requests for a vote. These steps multiply the states, so
 * only the searches with few changes use them. FAST_PATH and TORN_VOTE need them.
 *
 * ENTRIES_ONLY checks only committedEntriesKept, so that a search gets past its counterexamples to the other properties.
 */

/* The bounds, for 3 or 4 servers and up to 4 terms. A run starts with server 0 as the leader of term 1, and with any number
 * of voters. The other servers are learners. */
#ifndef SERVERS
#define SERVERS 4
#endif
#ifndef MIN_VOTERS
#define MIN_VOTERS 1 /* at the start */
#endif
#ifndef TERMS
#define TERMS 3
#endif
#ifndef CHANGES
#define CHANGES 2 /* promotions and removals, by all leaders together */
#endif
#ifndef COMMANDS
#define COMMANDS 0 /* other entries, besides the one with which each leader starts its term */
#endif
#define LOG_SIZE (TERMS + CHANGES + COMMANDS)

/* A set of servers is a bit mask. */
#define ONLY(s)               (1 << (s))
#define HAS(set, s)           (((set) >> (s)) & 1)
#define SIZE(set)             (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define MAJORITY(set, voters) (2 * SIZE((set) & (voters)) > SIZE(voters))

/* An entry is a byte that holds its term, and the voters from that entry on. 0 is no entry. A server uses the voters of
 * its last entry, committed or not. */
#define ENTRY(term, voters) ((term) << 4 | (voters))
#define TERM_OF(entry)      ((entry) >> 4)
#define VOTERS_OF(entry)    ((entry) & 15)
#define LAST_ENTRY(s)       server[s].log[server[s].last]
#define VOTERS(s)           VOTERS_OF(LAST_ENTRY(s))

#define FOLLOWER  0
#define CANDIDATE 1
#define LEADER    2

typedef Server {
	/* These fields survive a crash. */
	byte term;
	bool voted; /* in this term */
	byte votedFor; /* with LATE_VOTES: the set of the stored candidate */
	byte log[LOG_SIZE];
	byte last; /* the index of the last entry */

	byte role;
	byte votes;          /* candidate: the servers whose votes have arrived */
	byte inFlight;       /* candidate, with LATE_VOTES: the servers whose granted votes have not arrived */
	byte match[SERVERS]; /* leader: the highest index that each voter has acked */
	byte commitIndex;    /* leader */
	byte counted;        /* leader: the voters whose acks count; lags behind the log until switchVoters */
	byte probation;      /* leader: the set of the voter that is on probation, or 0 */
	bool failed;         /* leader: it has acked on behalf of that voter */
}
Server server[SERVERS];

/* The history of the run, for the bounds and the properties. No server's decision depends on it. */
byte changes, commands;
byte wonTerms; /* a bit for each term that has had a leader */
byte committed[LOG_SIZE];
byte lastCommitted;

/* Temporary variables, which are not part of the state. */
hidden byte i, j, acks, candidate, living, counting, granted, needed;
hidden byte oneLeaderPerTerm, committedEntriesKept, majorityCanElect, isMajority;

/* GRANTS is true if server v would vote for candidate c in a new term. */
#define UP_TO_DATE(c, v) (TERM_OF(LAST_ENTRY(c)) > TERM_OF(LAST_ENTRY(v)) || \
	TERM_OF(LAST_ENTRY(c)) == TERM_OF(LAST_ENTRY(v)) && server[c].last >= server[v].last)
#ifdef CHECK_MEMBERSHIP
#define GRANTS(v, c) (UP_TO_DATE(c, v) && HAS(VOTERS(v), c))
#else
#define GRANTS(v, c) UP_TO_DATE(c, v)
#endif

#define IS_COMMITTED(s, index) (server[s].log[index] == committed[index])

/* checkLeaders asserts that no current or later leader lacks a committed entry. A leader commits up to an entry of its
 * own term, so the last committed entry has the term in which it was committed. */
inline checkLeaders() {
	for (i : 0 .. SERVERS - 1) {
		if
		:: server[i].role == LEADER && server[i].term >= TERM_OF(committed[lastCommitted]) ->
			for (j : 0 .. lastCommitted) {
				committedEntriesKept = IS_COMMITTED(i, j);
				assert(committedEntriesKept)
			}
		:: else
		fi
	}
	skip /* A d_step must not end with a loop. */
}

/* checkElectable asserts, for each set of living servers that is a majority, that one of them can win an election.
 *
 * During a change, the set must be a majority of the committed voters, and of the voters of each uncommitted entry that
 * it holds. A learner whose last entry is uncommitted does not count towards that majority (see ../DESIGN.md). */
inline checkElectable() {
	counting = 0;
	for (i : 0 .. SERVERS - 1) {
		if
		:: HAS(VOTERS(i) | VOTERS_OF(committed[lastCommitted]), i) || IS_COMMITTED(i, server[i].last) ->
			counting = counting | ONLY(i)
		:: else
		fi
	}
	for (living : 1 .. ONLY(SERVERS) - 1) {
		isMajority = MAJORITY(living & counting, VOTERS_OF(committed[lastCommitted]));
		i = 0;
		do
		:: isMajority && i < SERVERS ->
			for (j : 1 .. server[i].last) {
				needed = VOTERS_OF(server[i].log[j]);
				isMajority = isMajority && (!HAS(living, i) || IS_COMMITTED(i, j) || MAJORITY(living & counting, needed))
			}
			i++
		:: else -> break
		od;
		majorityCanElect = !isMajority;
		candidate = 0;
		do
		:: !majorityCanElect && candidate < SERVERS ->
			granted = 0;
			for (i : 0 .. SERVERS - 1) {
				granted = granted | (GRANTS(i, candidate) << i)
			}
			needed = VOTERS(candidate);
			majorityCanElect = HAS(living & needed, candidate) && MAJORITY(living & granted, needed);
			candidate++
		:: else -> break
		od;
		assert(majorityCanElect)
	}
	skip
}

/* becomeFollower discards all that a crash would. */
inline becomeFollower(s) {
	server[s].votes = 0;
	server[s].inFlight = 0;
	server[s].commitIndex = 0;
	server[s].counted = 0;
	server[s].probation = 0;
	server[s].failed = false;
	for (i : 0 .. SERVERS - 1) {
		server[s].match[i] = 0
	}
	server[s].role = FOLLOWER
}

inline enterTerm(s, newTerm) {
	becomeFollower(s);
	server[s].voted = server[s].voted && server[s].term == newTerm;
#ifndef TORN_VOTE
	/* Only a torn vote lets the candidate of an earlier term matter. Forget it, so that fewer states differ. */
	server[s].votedFor = server[s].votedFor * server[s].voted;
#endif
	server[s].term = newTerm
}

inline storeVote(voter) {
#ifdef LATE_VOTES
	server[voter].votedFor = ONLY(me);
#endif
	server[voter].voted = true
}

/* advanceCommit commits the entries of the leader's term that a majority has acked, with all earlier ones. */
inline advanceCommit() {
	for (j : server[me].commitIndex + 1 .. server[me].last) {
		acks = 0;
		for (i : 0 .. SERVERS - 1) {
			acks = acks | ((server[me].match[i] >= j) << i)
		}
		if
		:: TERM_OF(server[me].log[j]) == server[me].term && MAJORITY(acks, server[me].counted) ->
			server[me].commitIndex = j
		:: else
		fi
	}
	for (j : 0 .. server[me].commitIndex) {
		if
		:: j > lastCommitted ->
			committed[j] = server[me].log[j];
			lastCommitted = j
		:: else ->
			committedEntriesKept = IS_COMMITTED(me, j);
			assert(committedEntriesKept)
		fi
	}
	/* Forget the acks that cannot advance the commit index any more, so that fewer states differ. */
	for (i : 0 .. SERVERS - 1) {
		j = server[me].match[i];
		server[me].match[i] = j * (j > server[me].commitIndex && TERM_OF(server[me].log[j]) == server[me].term)
	}
	checkLeaders()
}

inline appendEntry(voters) {
	server[me].log[server[me].last + 1] = ENTRY(server[me].term, voters);
	server[me].last++;
	server[me].match[me] = server[me].last;
	advanceCommit()
}

#ifdef COUNT_ANY_VOTE
#define ASKS(peer) true
#else
#define ASKS(peer) HAS(VOTERS(me), peer)
#endif

/* countVote makes the candidate the leader if it has a majority. A new leader appends an empty entry. */
inline countVote(voter) {
	server[me].votes = server[me].votes | ONLY(voter);
	if
	:: 2 * SIZE(server[me].votes) > SIZE(VOTERS(me)) ->
		oneLeaderPerTerm = !HAS(wonTerms, server[me].term);
#ifndef ENTRIES_ONLY
		assert(oneLeaderPerTerm);
#endif
		wonTerms = wonTerms | ONLY(server[me].term);
		server[me].role = LEADER;
		server[me].votes = 0;
		server[me].inFlight = 0;
		server[me].counted = VOTERS(me);
		appendEntry(VOTERS(me))
	:: else
	fi
}

/* A candidate may skip terms, which stands for messages whose only effect is that it learns of a later term. */
inline campaign(newTerm) {
	server[me].role != LEADER && server[me].term < newTerm && newTerm <= TERMS && HAS(VOTERS(me), me) ->
	enterTerm(me, newTerm);
	server[me].role = CANDIDATE;
	storeVote(me);
	countVote(me)
}

#define GETS_VOTE(peer) (server[me].role == CANDIDATE && ASKS(peer) && GRANTS(peer, me) && \
	(server[peer].term < server[me].term || server[peer].term == server[me].term && !server[peer].voted))

/* requestVote is a request that is granted. */
inline requestVote(peer, responseArrives) {
	GETS_VOTE(peer) ->
	enterTerm(peer, server[me].term);
	storeVote(peer);
	if
	:: responseArrives -> countVote(peer)
	:: else
#ifdef LATE_VOTES
		-> server[me].inFlight = server[me].inFlight | ONLY(peer)
#endif
	fi
}

/* lateVote is the arrival of a vote that was granted in an earlier step. */
inline lateVote(peer) {
	HAS(server[me].inFlight, peer) ->
	countVote(peer)
}

/* The library grants a request that matches its stored vote, without comparing logs. */
inline repeatedVote(peer) {
	server[me].role == CANDIDATE && ASKS(peer) && server[peer].term == server[me].term &&
	server[peer].voted && HAS(server[peer].votedFor, me) ->
	countVote(peer)
}

/* tornVote is a request whose receiver crashes after it has stored the vote's term, which leaves the previous candidate. */
inline tornVote(peer) {
	GETS_VOTE(peer) ->
	enterTerm(peer, server[me].term);
	server[peer].voted = true
}

/* heartbeat is one that the library handles. A heartbeat that weir acks for a busy server (Voter.serveHeartbeat) changes
 * nothing on either side, so it is a step that is not taken. */
inline heartbeat(peer) {
	server[me].role == LEADER && server[peer].term < server[me].term ->
	if
#ifdef FAST_PATH
	:: server[peer].role == CANDIDATE -> /* Its main loop keeps waiting for the votes of the old term. */
		server[peer].term = server[me].term;
		server[peer].voted = false
#endif
	:: else -> enterTerm(peer, server[me].term)
	fi
}

#ifdef STORE_REMOVAL
#define REJECTS(peer, index) false
#else
#define REJECTS(peer, index) (index > server[me].commitIndex && \
	HAS(VOTERS_OF(server[me].log[index - 1]), peer) && !HAS(VOTERS_OF(server[me].log[index]), peer))
#endif

/* replicate sends the first entry that the peer lacks, if any. The entry replaces a conflicting one and all after it. */
inline replicate(peer, responseArrives) {
	server[me].role == LEADER && server[peer].term <= server[me].term ->
	enterTerm(peer, server[me].term);
	j = 0; /* the last index at which the logs agree */
	do
	:: j < server[me].last && server[peer].log[j + 1] == server[me].log[j + 1] -> j++
	:: else -> break
	od;
	if
	:: j < server[me].last && !REJECTS(peer, j + 1) ->
		j++;
		for (i : j .. server[peer].last) {
			server[peer].log[i] = 0
		}
		server[peer].log[j] = server[me].log[j];
		server[peer].last = j
	:: else
	fi;
	if
	:: responseArrives && HAS(server[me].counted, peer) ->
		server[me].match[peer] = j;
		advanceCommit()
	:: else
	fi
}

#define IS_READY (server[me].role == LEADER && server[me].counted == VOTERS(me))

inline appendCommand() {
	IS_READY && commands < COMMANDS ->
	commands++;
	appendEntry(VOTERS(me))
}

/* The library's two conditions for a change (configurationChangeChIfStable). */
#define COMMITTED_ENTRY server[me].log[server[me].commitIndex]
#if defined(OVERLAP_CHANGES)
#define MAY_CHANGE (TERM_OF(COMMITTED_ENTRY) == server[me].term)
#elif defined(CHANGE_BEFORE_COMMIT)
#define MAY_CHANGE (VOTERS_OF(COMMITTED_ENTRY) == VOTERS(me))
#else
#define MAY_CHANGE (VOTERS_OF(COMMITTED_ENTRY) == VOTERS(me) && TERM_OF(COMMITTED_ENTRY) == server[me].term)
#endif

#ifdef PROBATION_IF_EVEN
#define NEEDS_PROBATION(peer) (!HAS(VOTERS(me), peer))
#else
#define NEEDS_PROBATION(peer) (!HAS(VOTERS(me), peer) && SIZE(VOTERS(me)) % 2 == 1)
#endif
#ifdef FORGET_FALSE_ACK
#define MUST_REMOVE 0
#else
#define MUST_REMOVE (server[me].failed * (server[me].probation & VOTERS(me)))
#endif

/* changeVoters promotes the peer if it is a learner, and otherwise removes it. A leader never removes itself. A voter that
 * has not failed passes its probation at the latest moment, which is the next change (Consensus.promote). */
inline changeVoters(peer) {
	IS_READY && MAY_CHANGE && changes < CHANGES && (MUST_REMOVE == 0 || MUST_REMOVE == ONLY(peer)) ->
	changes++;
	if
	:: !(server[me].failed && server[me].probation & VOTERS(me)) ->
		server[me].probation = NEEDS_PROBATION(peer) * ONLY(peer);
		server[me].failed = false
	:: else
	fi;
	appendEntry((VOTERS(me) ^ ONLY(peer)))
}

/* ackOnBehalf is a failed RPC to the voter on probation, which the leader counts as a success. */
inline ackOnBehalf(peer) {
	HAS(server[me].probation & server[me].counted, peer) ->
	server[me].failed = true;
	server[me].match[peer] = server[me].last;
	advanceCommit()
}

/* The library starts to replicate a change before it counts acks by the new voters (appendConfigurationEntry). A change
 * can therefore commit with a majority of the old voters alone. switchVoters ends that period. */
inline switchVoters() {
	server[me].role == LEADER && server[me].counted != VOTERS(me) ->
	server[me].counted = VOTERS(me);
	for (i : 0 .. SERVERS - 1) {
		server[me].match[i] = server[me].match[i] * HAS(VOTERS(me), i)
	}
	advanceCommit()
}

/* A leader whose lease expires takes the same step as one that crashes. */
inline crash() {
	server[me].role != FOLLOWER ->
	becomeFollower(me)
}

#ifdef TORN_VOTE
#define TORN_STEP(peer) :: d_step { tornVote(peer) }
#else
#define TORN_STEP(peer)
#endif
#ifdef LATE_VOTES
#define LATE_STEPS(peer) \
	:: d_step { heartbeat(peer) } \
	:: d_step { lateVote(peer) } \
	:: d_step { repeatedVote(peer) }
#else
#define LATE_STEPS(peer)
#endif

#define STEPS_WITH(peer) \
	TORN_STEP(peer) \
	LATE_STEPS(peer) \
	:: d_step { requestVote(peer, true) } \
	:: d_step { requestVote(peer, false) } \
	:: d_step { replicate(peer, true) } \
	:: d_step { replicate(peer, false) } \
	:: d_step { ackOnBehalf(peer) } \
	:: d_step { changeVoters(peer) }

proctype Raft(byte me) {
end:	do
	:: d_step { campaign(2) }
	:: d_step { campaign(3) }
	:: d_step { campaign(4) }
	:: d_step { appendCommand() }
	:: d_step { switchVoters() }
	:: d_step { crash() }
	STEPS_WITH((me + 1) % SERVERS)
	STEPS_WITH((me + 2) % SERVERS)
#if SERVERS > 3
	STEPS_WITH((me + 3) % SERVERS)
#endif
	od
}

init {
	byte voters;
	atomic {
		select (voters : MIN_VOTERS .. SERVERS);
		d_step {
			committed[0] = ENTRY(1, ONLY(voters) - 1);
			for (i : 0 .. SERVERS - 1) {
				server[i].term = 1;
				server[i].log[0] = committed[0]
			}
			server[0].role = LEADER;
			server[0].counted = VOTERS(0);
			voters = 0
		}
		run Raft(0);
		run Raft(1);
		run Raft(2);
#if SERVERS > 3
		run Raft(3)
#endif
	}
#ifndef ENTRIES_ONLY
	/* This step changes nothing, and can follow every other. */
end:	do
	:: d_step { checkElectable() }
	od
#endif
}
