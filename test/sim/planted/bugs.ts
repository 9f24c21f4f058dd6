/** A plausible mistake in the product's source, as a text replacement. */
export interface PlantedBug {
  readonly name: string
  readonly file: string
  /** Must occur exactly once in the file. */
  readonly find: string
  readonly replace: string
  /** Removes a second guard, which would hide the bug. */
  readonly also?: Pick<PlantedBug, 'file' | 'find' | 'replace'>
  /** The control simulation must find it by a rule for data. Other bugs are for that of Raft. */
  readonly isAboutData?: true
  /** The control simulation must find it by a rule for backups. */
  readonly isAboutBackups?: true
  /** The simulation with a hostile worker must find it. */
  readonly isAboutTrust?: true
  /** The control simulation with traffic must find it. */
  readonly isAboutTraffic?: true
  /** The simulation of releases must find it, by this rule. */
  readonly releaseRule?: 'in effect' | 'way back' | 'before set' | 'one set'
}

/** Bugs that the simulations must detect. They show that the checks and faults are effective. */
export const plantedBugs: readonly PlantedBug[] = [
  {
    name: 'a vote is not synced to disk',
    file: 'mesh/raft/raft-node.ts',
    find: 'entries.length > 0 || hardState.vote !== previous.vote || hardState.term !== previous.term,',
    replace: 'entries.length > 0,',
  },
  {
    name: 'a vote is granted to a shorter log',
    file: 'mesh/raft/raft-log.ts',
    find: 'candidate.term > last.term || (candidate.term === last.term && candidate.index >= last.index)',
    replace: 'candidate.term >= last.term',
  },
  {
    name: 'a leader does not step down for a later term',
    file: 'mesh/raft/step.ts',
    find: '  raft.becomeFollower(term, isFromLeader ? from : 0)\n  return true',
    replace:
      "  if (raft.role === 'leader') raft.term = term\n  else raft.becomeFollower(term, isFromLeader ? from : 0)\n  return true",
  },
  {
    name: 'one of two joint majorities is enough',
    file: 'mesh/raft/tracker/quorum.ts',
    find: "  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending'",
    replace:
      "  return voters.outgoing.size > 0 && (incoming === 'won' || outgoing === 'won') ? 'won' : 'pending'",
  },
  {
    name: 'a node votes twice in one term',
    file: 'mesh/raft/election.ts',
    find: 'const canVote = raft.vote === 0 && raft.lead === 0',
    replace: 'const canVote = raft.lead === 0',
  },
  {
    name: 'an entry of an earlier term commits by counting replicas',
    file: 'mesh/raft/raft.ts',
    find: 'return this.log.maybeCommit({ term: this.term, index: this.tracker.committed() })',
    replace:
      'const index = this.tracker.committed()\n    return this.log.maybeCommit({ term: Number(this.log.term(index)), index })',
  },
  {
    name: 'a duplicate append truncates later entries',
    file: 'mesh/raft/raft-log.ts',
    find: 'if (firstNew >= 0) this.append(entries.slice(firstNew))',
    replace: 'if (entries.length > 0) this.append(entries.slice(Math.max(0, firstNew)))',
  },
  {
    name: 'a heartbeat commits beyond the match index',
    file: 'mesh/raft/replication.ts',
    find: 'const commit = Math.min(peer.match, raft.log.committed)',
    replace: 'const commit = raft.log.committed',
  },
  {
    name: 'entries are applied before they are durable',
    file: 'mesh/node/consensus/consensus.ts',
    find: '    await this.#persist(ready)\n',
    replace:
      '    for (const entry of ready.committed) this.#apply(entry)\n    await this.#persist(ready)\n    ;(ready as { committed: readonly Entry[] }).committed = []\n',
  },
  {
    name: 'acknowledgements are sent before the fsync',
    file: 'mesh/node/consensus/consensus.ts',
    find: 'this.#sendAll(ready.messages.filter(({ kind }) => !requiresPersistence(kind)))',
    replace: 'this.#sendAll(ready.messages)',
  },
  {
    name: 'truncated entries reappear after a restart',
    file: 'mesh/storage/wal-recovery.ts',
    find: 'this.#entries.length = Math.max(0, entry.index - first.index)\n    this.#entries.push(entry)',
    replace:
      'this.#entries.length *= Number(entry.index >= first.index)\n    this.#entries[first === undefined ? 0 : Math.max(0, entry.index - first.index)] = entry',
  },
  {
    name: 'snapshots omit the request history',
    file: 'mesh/catalog/catalog.ts',
    find: 'for (const request of catalog.parts.requests.entries()) {',
    replace: 'for (const request of []) {',
  },
  {
    name: 'a stale snapshot is restored',
    file: 'mesh/raft/reconfiguration.ts',
    find: '  if (index <= raft.log.committed) return false\n',
    replace: '',
  },
  {
    name: 'a read is served without a quorum',
    file: 'mesh/raft/read-index.ts',
    find: "raft.options.readOnly === 'lease-based'",
    replace: "raft.role === 'leader'",
  },
  {
    name: 'the scheduler forgets the home of a volume',
    file: 'src/manager/homes/kept-mounts.ts',
    find: "if (mount.class !== 'kept' && mount.class !== 'replicated') return false",
    replace: "if (mount.class !== 'replicated') return false",
    isAboutData: true,
  },
  {
    name: 'a missing marker is accepted',
    file: 'src/model/volumes/volume.ts',
    find: 'if ((exists && isOpaque === true) ||',
    replace: 'if (marker === undefined || isOpaque === true ||',
    isAboutData: true,
  },
  {
    name: 'a task starts on the mount point of a missing disk',
    file: 'src/model/volumes/volume.ts',
    find: 'if (record.isOtherFolder !== true) return null',
    replace: 'if (record.exists) return null',
    isAboutData: true,
  },
  {
    name: 'a renamed service starts beside its predecessor',
    file: 'src/manager/homes/placement.ts',
    find: 'if (writer !== null) return waitFor(writer)',
    replace: '',
    isAboutData: true,
  },
  {
    name: 'a task does not wait for the container of a removed service',
    file: 'src/node/agent/task-data.ts',
    find: '    !holdsSlot(other) ||\n',
    replace: '',
    isAboutData: true,
  },
  {
    name: 'a volume stays held after its backup',
    file: 'src/manager/backup/planning/plan.ts',
    find: 'if (IsHeldForBackup === held.has(volume.id)) return []',
    replace: 'if (IsHeldForBackup || !held.has(volume.id)) return []',
    isAboutBackups: true,
  },
  {
    name: 'a signature does not cover the kind of a statement',
    file: 'mesh/membership/signatures.ts',
    find: '[kind, node, incarnation,',
    replace: '[node, incarnation,',
    isAboutTrust: true,
  },
  {
    name: "another node's verdict makes a member dead",
    file: 'mesh/membership/state-merge.ts',
    find: "known.isReportedDead ||= kind === 'dead'",
    replace: "if (kind === 'dead') return this.declareDead(known, nowMs)",
    isAboutTrust: true,
  },
  {
    name: "a relay's ack needs no signature",
    file: 'mesh/membership/prober.ts',
    find: 'if (!signer.isSignedBy(subject, relayedAckText(self, seq), proof)) return null',
    replace: '',
    isAboutTrust: true,
  },
  {
    name: 'a worker may relay the records of other nodes',
    file: 'mesh/node/gossip/discovery-driver.ts',
    find: 'const mayRelay = this.#deps.signer.isManager(sender)',
    replace: 'const mayRelay = true',
    isAboutTrust: true,
  },
  {
    name: 'a replayed record undoes its deletion',
    file: 'mesh/discovery/writer-log.ts',
    find: 'if (record.version <= this.#coverage.through) continue',
    replace: '',
    also: {
      file: 'mesh/node/gossip/discovery-driver.ts',
      find: 'if (this.#records.isKnown(range)) return',
      replace: '',
    },
    isAboutTrust: true,
  },
  {
    name: "one worker's report evicts a node",
    file: 'src/manager/orchestrator/node-health.ts',
    find: 'votes > 1 ||',
    replace: 'votes > 0 ||',
    isAboutTrust: true,
  },
  {
    name: 'a node may take the name of another',
    file: 'src/manager/orchestrator/node-status.ts',
    find: 'holder === undefined ? stated',
    replace: 'true ? stated',
    isAboutTrust: true,
  },
  {
    name: 'a public key is taken for the secret of a marker',
    file: 'src/model/volumes/evidence.ts',
    find: 'observed.isProofValid?.(id, record) === true',
    replace: 'true',
    isAboutTrust: true,
  },
  {
    name: "a worker's device is stored in the catalog",
    file: 'src/manager/homes/follow-records.ts',
    find: 'if (hasKey) reader.volumes.replace(volume, keyed)',
    replace: 'reader.volumes.replace(volume, { ...keyed, Device: record.device })',
    isAboutTrust: true,
  },
  {
    name: 'the containers of a node that is not chosen get routes',
    file: 'src/model/cluster/edge-containers.ts',
    find: 'compilerFor(base)(nodes',
    replace:
      'compilerFor(base)([...view.observed.members.keys()].flatMap((id) => nodeById(view.catalog, id) ?? [])',
    isAboutTrust: true,
  },
  {
    name: 'a container may have the host of a service',
    file: 'src/model/edge/compile.ts',
    find: 'reserveServiceHosts(linked, servicesById)',
    replace: 'linked',
    isAboutTrust: true,
  },
  {
    name: "a container's middleware opens the route of a service",
    file: 'src/model/edge/link/link-routers.ts',
    find: 'seesContainers: service.container !== undefined',
    replace: 'seesContainers: true',
    isAboutTrust: true,
  },
  {
    name: 'one worker makes a volume shared',
    file: 'src/model/volumes/evidence.ts',
    find: 'reporters.length > 1',
    replace: 'reporters.length > 0',
    isAboutTrust: true,
  },
  {
    name: 'a survey waits for a silent worker for ever',
    file: 'src/manager/homes/survey.ts',
    find: 'volume.body.SilentNodes?.includes(node.id) !== true',
    replace: 'true',
    isAboutTrust: true,
  },
  {
    name: "a canary's ports are opened before its promotion",
    file: 'src/model/service.ts',
    find: 'Ports: Stable.Ports,',
    replace: '',
    isAboutTraffic: true,
  },
  {
    name: 'the ports of a stable version are not claimed',
    file: 'src/model/service.ts',
    find: ', ...(Stable?.Ports ?? [])]',
    replace: ']',
    isAboutTraffic: true,
  },
  {
    name: 'requests do not keep a service awake',
    file: 'src/manager/traffic/sleeper.ts',
    find: 'load.requests + load.inFlight',
    replace: 'load.inFlight',
    isAboutTraffic: true,
  },
  {
    name: 'a service that a failed deploy has created keeps its route',
    file: 'src/model/cluster/edge.ts',
    find: 'const { HeldRoutes, Inactive } = service.body',
    replace: 'const { HeldRoutes } = service.body\n  const Inactive = undefined',
    releaseRule: 'in effect',
  },
  {
    name: 'a hot fix that fails erases the way back',
    file: 'src/model/releases/rollback-target.ts',
    find: 'HasData ? newest : servingReleaseOf(releases)',
    replace: 'newest',
    releaseRule: 'way back',
  },
  {
    name: 'a deploy that follows an unfinished one goes back only in part',
    file: 'src/manager/releases/before-set.ts',
    find: 'newest && isUnfinished(newest) ?',
    replace: 'false ?',
    releaseRule: 'before set',
  },
  {
    name: 'a rollback leaves a scheduled job on the bad code',
    file: 'src/manager/orchestrator/releases/take-turn.ts',
    find: 'rollBackTo(pass, service, spec, Deploy)',
    replace: 'rollBackTo(pass, service, service.mesh.schedule ? present : spec, Deploy)',
    releaseRule: 'one set',
  },
]
