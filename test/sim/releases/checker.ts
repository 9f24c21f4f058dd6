// The rules of releases, judged from what the operators have asked for and from the committed log.
import type { ApiError } from '#api/server/api-error.ts'
import type { Stack } from '#clients/compose/stack/stack.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { SetName } from '#model/releases/release-spec.ts'
import { releaseById, releasesOf, type Release } from '#model/releases/release.ts'
import type { RollbackChoice } from '#model/releases/rollback-target.ts'
import { dataById, dataByName } from '#model/secrets/data-object.ts'
import {
  isRollback,
  rollbackSpecOf,
  serviceById,
  serviceByName,
  servicesInStack,
  stackOfService,
} from '#model/service.ts'
import type { Commit } from '../control/committed-log.ts'
import type { ControlWorld } from '../control/world.ts'
import { EventCounts } from '../seed-search.ts'
import {
  absent,
  findStrayEffect,
  servingStateOf,
  stateOfService,
  stateOfSet,
  stateOfSpec,
  type SimulatedState,
  type StackState,
} from './stack-state.ts'

type Part = keyof SimulatedState

/** What a command means by one of its transactions. */
export type OperatorIntent =
  | {
      readonly kind: 'deploy'
      readonly stack: Stack
      readonly prunes: boolean
      readonly beganAtMs: number
    }
  | {
      readonly kind: 'rollback'
      readonly stack: string
      readonly choice: RollbackChoice
      readonly beganAtMs: number
    }
  | { readonly kind: 'rotation'; readonly stack: string }
  | {
      readonly kind: 'by hand'
      readonly name: string
      readonly part: Part | 'all' | 'none'
      readonly readIndex: number
    }

/** A write of a service beside the releases. */
interface OtherWrite {
  /** The catalog's index when its author read the service, and when it was committed. */
  readonly readIndex: number
  readonly index: number
  readonly state: Partial<SimulatedState>
}

/** A release as it was stored. */
interface StoredRelease extends Readonly<Record<SetName, StackState>> {
  readonly index: number
  readonly beganAtMs: number
}

const parts: readonly Part[] = ['version', 'replicas', 'isStopped', 'secret']

/**
 * Checks each release twice: its two sets when it is stored, and the stack against one of them on every commit
 * after it has succeeded or gone back.
 */
export class ReleaseChecker {
  /** How many deploys and rollbacks have ended in each state. */
  readonly ends = new EventCounts()
  readonly #world: ControlWorld
  readonly #intents = new Map<string, OperatorIntent>()
  /** By stack and number. */
  readonly #stored = new Map<string, StoredRelease>()
  /** By the name of the service. */
  readonly #otherWrites = new Map<string, OtherWrite[]>()
  /** By stack: the versions of its secret that rotations have made. */
  readonly #rotations = new Map<string, { readonly id: string; readonly index: number }[]>()

  constructor(world: ControlWorld) {
    this.#world = world
    world.log.onCommit((commit) => this.#onCommit(commit))
  }

  expect(request: string, intent: OperatorIntent): void {
    this.#intents.set(request, intent)
  }

  /** A rollback may be refused only if it has no target. */
  onRollbackRefused(stack: string, choice: RollbackChoice, { body }: ApiError): void {
    if (this.#findTarget(this.#world.log.catalog, stack, choice) === undefined) return
    this.#world.report('way back', `${stack} ${JSON.stringify(choice)}: ${JSON.stringify(body)}`)
  }

  #onCommit(commit: Commit): void {
    const { before, after, transaction } = commit
    const intent = this.#intents.get(transaction.request)
    if (intent?.kind === 'by hand') this.#noteChangeByHand(commit, intent)

    const stacks = new Set<string>()
    for (const change of transaction.changes) {
      const { kind, id } = change.kind === 'delete' ? change.ref : change.object
      const release = kind === 'release' ? releaseById(after, id) : undefined
      const service =
        kind === 'service' ? (serviceById(after, id) ?? serviceById(before, id)) : undefined
      if (kind === 'secret') this.#onSecret(commit, id, intent)
      if (service && intent === undefined) this.#noteFailedUpdate(commit, id)
      if (release) this.#onRelease(commit, release, releaseById(before, id), intent)
      stacks.add(release?.Stack ?? (service && stackOfService(service)) ?? '')
    }
    for (const stack of stacks) this.#checkStack(after, stack)
  }

  #noteChangeByHand(
    { before, after }: Commit,
    { name, part, readIndex }: Extract<OperatorIntent, { kind: 'by hand' }>,
  ): void {
    const [former, service] = [before, after].map((catalog) => serviceByName(catalog, name))
    if (part === 'none') return

    let state: Partial<SimulatedState> = stateOfService(service)
    if (part !== 'all' && former && service) {
      // A stop counts for an inactive service too, although that is stopped already.
      const [old, value] = [former, service].map(({ body }) => stateOfSpec(body.Spec)[part])
      if (old === value && service.body.Inactive === undefined) return
      if (old === value && part !== 'isStopped') return
      state = { [part]: value }
    }
    this.#otherWrites.getOrInsert(name, []).push({ readIndex, index: after.index, state })
  }

  /** A person's update that fails follows its own `failure_action`. That of a restart or a rotation keeps the version. */
  #noteFailedUpdate({ before, after }: Commit, id: string): void {
    const [former, service] = [before, after].map((catalog) => serviceById(catalog, id))
    if (!former || !service || former.body.Deploy || service.body.Deploy) return
    if (former.specVersion === service.specVersion || !isRollback(service.body)) return

    const writes = this.#otherWrites.getOrInsert(service.name, [])
    const { version, ...carried } = stateOfService(service)
    const wasByHand = writes.some(({ state }) => state.version === stateOfService(former).version)
    const state = wasByHand ? { ...carried, version } : carried
    writes.push({ readIndex: 0, index: after.index, state })
  }

  /** The current version of a secret changes only by a rotation, or once a release with it has succeeded. */
  #onSecret({ before, after }: Commit, id: string, intent: OperatorIntent | undefined): void {
    const name = dataById(after, 'secret', id)?.name ?? ''
    const [former, current] = [before, after].map((it) => dataByName(it, 'secret', name)?.id)
    const [stack = ''] = name.split('_')
    if (intent?.kind === 'rotation') {
      this.#rotations.getOrInsert(stack, []).push({ id, index: after.index })
    }
    if (former === undefined || former === current || intent?.kind === 'rotation') return

    const [newest] = releasesOf(after, stack)
    if (newest?.State === 'succeeded' && newest.Staged?.some(({ ID }) => ID === current)) return
    this.#world.report('secrets', `a version of ${name} became current in ${describe(newest)}`)
  }

  #onRelease(
    commit: Commit,
    release: Release,
    former: Release | undefined,
    intent: OperatorIntent | undefined,
  ): void {
    if (intent?.kind === 'deploy' || intent?.kind === 'rollback') {
      if (former?.Index !== release.Index) return this.#checkSets(commit, release, intent)
    }
    if (former?.State === release.State || release.State === 'going back') return

    this.ends.count(`${release.Rollback ? 'rollback' : 'deploy'} ${release.State}`)
    const needsCause = release.State !== 'succeeded' && release.State !== 'replaced'
    if (needsCause && !release.Cause?.Reason) this.#world.report('says why', describe(release))
  }

  #checkSets(
    { before, after }: Commit,
    release: Release,
    intent: Extract<OperatorIntent, { beganAtMs: number }>,
  ): void {
    const { Stack, Number, Index } = release
    const { beganAtMs } = intent
    const read = this.#world.log.at(Index)
    const [previous] = releasesOf(before, Stack)
    const overtaken = previous && previous.Digest !== release.Digest && this.#storedOf(previous)
    if (overtaken && overtaken.beganAtMs > beganAtMs + 1) {
      this.#world.report('later wins', `${describe(release)} began before ${describe(previous)}`)
    }

    const Own = stateOfSet(after, release, 'Own')
    const Before = stateOfSet(after, release, 'Before')
    const wanted =
      intent.kind === 'deploy'
        ? ownSetOf(read, intent)
        : this.#findTarget(read, Stack, intent.choice)
    this.#compareVersions(
      release,
      intent.kind === 'deploy' ? 'own set' : 'way back',
      Own,
      wanted ?? new Map(),
      (name) => [(wanted?.get(name) ?? absent).version],
    )
    this.#compareVersions(release, 'before set', Before, servingStateOf(read, Stack), (name) =>
      this.#versionsBefore(read, Stack, name),
    )
    this.#stored.set(`${Stack} ${Number}`, { Own, Before, index: after.index, beganAtMs })
  }

  #compareVersions(
    release: Release,
    rule: string,
    set: StackState,
    others: StackState,
    allowedOf: (name: string) => readonly string[],
  ): void {
    for (const name of new Set([...set.keys(), ...others.keys()])) {
      const { version } = set.get(name) ?? absent
      const allowed = allowedOf(name)
      if (allowed.includes(version)) continue
      this.#world.report(
        rule,
        `${describe(release)} has ${name} as ${version}, not as ${allowed.join(' or ')}`,
      )
    }
  }

  /** Lists the versions that a new release may take for what ran before it. */
  #versionsBefore(catalog: CatalogReader, stack: string, name: string): string[] {
    const service = serviceByName(catalog, name)
    if (service === undefined) return [absent.version]
    const isUnproven = !service.updateStatus?.State.endsWith('completed')
    const worked = isUnproven && !service.body.Inactive ? rollbackSpecOf(service.body) : undefined
    const present = [
      stateOfService(service).version,
      ...(worked ? [stateOfSpec(worked).version] : []),
    ]

    const [newest] = releasesOf(catalog, stack)
    const isReplaced = newest && ['deploying', 'going back', 'paused'].includes(newest.State)
    if (!isReplaced) return present

    const entry = newest.Services.find(({ Name }) => Name === name)
    if (entry?.ByHand?.IsKept) return present
    return [
      (this.#storedOf(newest)?.[newest.Rollback ? 'Own' : 'Before'].get(name) ?? absent).version,
    ]
  }

  /** Finds the set that a rollback must deploy, or returns undefined if it must be refused. */
  #findTarget(
    catalog: CatalogReader,
    stack: string,
    { To }: RollbackChoice,
  ): StackState | undefined {
    const releases = servicesInStack(catalog, stack).length > 0 ? releasesOf(catalog, stack) : []
    if (To !== undefined) {
      const named = releases.find(({ Number, State }) => Number === To && State === 'succeeded')
      return named && this.#storedOf(named)?.Own
    }

    const stayed = releases.find(
      ({ State }) => !['going back', 'went back', 'replaced'].includes(State),
    )
    const set = stayed && !stayed.Rollback ? this.#storedOf(stayed)?.Before : undefined
    return set?.size ? set : undefined
  }

  #storedOf({ Stack, Number }: Release): StoredRelease | undefined {
    return this.#stored.get(`${Stack} ${Number}`)
  }

  /** After a release that has succeeded or gone back, the stack is one of its sets, with the changes by hand since. */
  #checkStack(catalog: CatalogReader, stack: string): void {
    const [release] = releasesOf(catalog, stack)
    const stored = release && this.#storedOf(release)
    const isWhole =
      release?.State === 'went back' || (release?.State === 'succeeded' && !release.IsFinishing)
    if (stored === undefined || !isWhole) return

    const set = release.State === 'succeeded' ? stored.Own : stored.Before
    const serving = servingStateOf(catalog, stack)
    for (const name of new Set([...set.keys(), ...serving.keys()])) {
      // A service that stays on its new version is the one exception, and the release says why.
      const entry = release.Services.find(({ Name }) => Name === name)
      if (entry?.Outcome === 'stays' && entry.Obstacle !== undefined) continue

      const state = serving.get(name) ?? absent
      for (const part of state === absent ? (['version'] as const) : parts) {
        const allowed = this.#allowedValuesOf(release, name, part, set.get(name) ?? absent)
        if (allowed.includes(state[part])) continue
        this.#world.report(
          'one set',
          `after ${describe(release)}, ${part} of ${name} is ${state[part]}, not ${allowed.join(' or ')}`,
        )
      }
    }

    for (const service of servicesInStack(catalog, stack)) {
      const stray = findStrayEffect(catalog, service)
      if (stray !== null) this.#world.report('in effect', `after ${describe(release)}, ${stray}`)
    }
  }

  /** The last write by hand wins. One that has overlapped the release's own request may count as earlier or later. */
  #allowedValuesOf(release: Release, name: string, part: Part, inSet: SimulatedState): unknown[] {
    const storedIndex = this.#storedOf(release)?.index ?? 0
    const staged = part === 'secret' && release.State === 'succeeded' ? release.Staged : undefined
    const versions = part === 'secret' ? (this.#rotations.get(release.Stack) ?? []) : []
    const rotated = versions.filter(({ index }) => index > release.Index).map(({ id }) => id)

    const isOvertaken = rotated.length > 0
    const handedOut = inSet.secret === undefined ? [] : (staged ?? []).map(({ ID }) => ID)
    let allowed: unknown[] =
      handedOut.length > 0 && !isOvertaken ? handedOut : [inSet[part], ...handedOut]
    for (const { readIndex, index, state } of this.#otherWrites.get(name) ?? []) {
      if (index <= release.Index || !(part in state)) continue
      // The release's own version of a secret is later than that of a rotation that began before it.
      const isOutdated = handedOut.length > 0 && !rotated.includes(state.secret ?? '')
      const isLater = readIndex >= storedIndex && !isOutdated
      allowed = isLater ? [state[part]] : [...allowed, state[part]]
    }
    // An interrupted rotation may have reached only some services.
    return [...allowed, ...rotated]
  }
}

/** The services of the files, and the others that serve unless the deploy prunes them. */
function ownSetOf(
  catalog: CatalogReader,
  { stack, prunes }: Extract<OperatorIntent, { kind: 'deploy' }>,
): StackState {
  const others = prunes ? [] : servingStateOf(catalog, stack.name)
  return new Map([
    ...others,
    ...stack.services.map(({ spec }) => [spec.Name, stateOfSpec(spec)] as const),
  ])
}

/** Formats a release for a violation message. */
export const describe = (release: Release | undefined): string =>
  release === undefined
    ? 'no release'
    : `release ${release.Number} of ${release.Stack} (${[release.State, release.Cause?.Reason ?? []].flat().join(': ')})`
