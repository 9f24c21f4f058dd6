// The `release` kind: one deploy or rollback of a stack, with its two sets of specs and its state. The API
// stores it, and the leader carries it out. Field names are stored.
import type { CatalogIndex, CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { getBody, newObject, putChange, typedBody } from '../catalog-object.ts'
import type { DeployState } from '../docker.ts'
import type { DataKind } from '../secrets/data-object.ts'

/** The catalog kind. The id is `STACK/NUMBER`. */
export const releaseKind = 'release'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [releaseKind]: Release
  }
}

/**
 * Where a release is. The leader works on it while it is `deploying` or `going back`.
 *
 * - `paused`: a person must decide how it goes on.
 * - `failed`: it has neither succeeded nor gone back, and stays as it is.
 * - `replaced`: a later release began while it was going on or paused.
 */
export type ReleaseState =
  | 'deploying'
  | 'succeeded'
  | 'going back'
  | 'went back'
  | 'paused'
  | 'failed'
  | 'replaced'

/** Why a release has not succeeded. It has only meshd's own words, so that a reader may see it. */
export interface ReleaseCause {
  readonly Code: 'update' | 'job' | 'timeout' | 'restore-point' | 'refused' | 'by-hand' | 'ended'
  /** A sentence without a full stop, such as "job shop_migrate has failed". */
  readonly Reason: string
  /** The name of the service that it concerns. */
  readonly Service?: string
}

/** What a person has done to a service while its release was going on. */
export interface ChangeByHand {
  readonly Replicas?: number
  readonly IsStopped?: boolean
  /** The ids of the versions of secrets and configs that a rotation has given it. */
  readonly Versions?: readonly string[]
  /** The change does not carry over. The release has failed, and leaves the service alone. */
  readonly IsKept?: true
}

/** One service of a release. */
export interface ReleaseEntry {
  readonly Name: string
  /** The id of the `release-spec` that the release deploys. Absent if it leaves the service out. */
  readonly Own?: string
  /** The id of the `release-spec` that ran before. Absent if the service did not serve. */
  readonly Before?: string
  /**
   * What the leader does. Absent if the service stays as it is.
   *
   * - `update`: it writes the own spec, and runs no job.
   * - `run`: it writes the own spec of a job, which runs unless it has a schedule.
   * - `stop` and `remove`: it does that once the release has succeeded.
   */
  readonly Action?: 'update' | 'run' | 'stop' | 'remove'
  /** The service's file has a `failure_action`. */
  readonly HasFailureAction?: true
  /** The names of the jobs and databases that start only once the service has stopped. */
  readonly StopsBefore?: readonly string[]
  readonly ByHand?: ChangeByHand
  /** Where the service was when the release ended or paused. Absent if its turn had not come. */
  readonly Outcome?: DeployState
  /** See `ServiceDeploy.Obstacle`. */
  readonly Obstacle?: string
}

/** The body of a `release` object. */
export interface Release {
  readonly Stack: string
  readonly Number: number
  /** Who made it. Absent if the leader has made it from a deploy of meshd 1.4. */
  readonly User?: string
  readonly AtMs: number
  /** The catalog's index when it was made. A secret that is written later was rotated. A restore sets the maximum. */
  readonly Index: number
  readonly State: ReleaseState
  readonly Cause?: ReleaseCause
  readonly EndedAtMs?: number
  /** It has `failed`, because what ran before it is back and fails too. */
  readonly HasReturned?: true
  /** Present if it is a rollback. `To` is the number that a person has named. */
  readonly Rollback?: { readonly To?: number; readonly HasData?: true }
  /** `--compat swarm`: each service follows its own `failure_action`, and nothing goes back as a whole. */
  readonly FollowsSwarm?: true
  /** Identifies the files of a deploy, so that the same files again wait for it. */
  readonly Digest?: string
  /** The `RestorePoint.Id` that a deploy has made, or to which a rollback returns. */
  readonly RestorePoint?: string
  /** The restore point that it has made was removed, because a disk needed the room. */
  readonly HasLostRestorePoint?: true
  /** The versions of secrets and configs that become current when it has succeeded. */
  readonly Staged?: readonly { readonly Kind: DataKind; readonly ID: string }[]
  /** It has succeeded, and has yet to remove services or to hand out its versions of secrets. */
  readonly IsFinishing?: true
  /** Rises with each transaction that writes a spec, so that none overlaps with a later release. */
  readonly Step: number
  readonly Services: readonly ReleaseEntry[]
}

/** How many releases a stack keeps, besides the one that serves. */
export const maxReleases = 10

/** Most services of a release. It must fit into one write of the leader. */
export const maxReleaseServices = 1000

/** Returns the id of a release's object, which is also the `ServiceDeploy.ID` of its services. */
export const releaseIdOf = ({ Stack, Number }: Pick<Release, 'Stack' | 'Number'>): string =>
  `${Stack}/${Number}`

/** Whether the leader works on a release. */
export const isGoingOn = ({ State }: Pick<Release, 'State'>): boolean =>
  State === 'deploying' || State === 'going back'

/** Whether a later release would replace this one. */
export const isUnfinished = (release: Pick<Release, 'State'>): boolean =>
  isGoingOn(release) || release.State === 'paused'

/** Whether a release has given its services their former specs again. */
export const hasGoneBack = ({ State, HasReturned }: Release): boolean =>
  State === 'went back' || HasReturned === true

/** Whether a release gives a service a spec when its turn comes. */
export const hasTurn = ({ Action, ByHand }: ReleaseEntry): boolean =>
  (Action === 'update' || Action === 'run') && !ByHand?.IsKept

/** Whether a release takes a service out of the set that serves. */
export const isLeftOut = ({ Action, ByHand }: ReleaseEntry): boolean =>
  (Action === 'stop' || Action === 'remove') && !ByHand?.IsKept

/** Whether a failure of a release takes all its services back. Nothing returns to an empty set. */
export const goesBackOnFailure = ({ Rollback, FollowsSwarm, Services }: Release): boolean =>
  !Rollback && !FollowsSwarm && Services.some(({ Before }) => Before !== undefined)

const bodyOf = (object: StoredObject): Release => typedBody(releaseKind, object)

const releasesByStack: CatalogIndex = { kind: releaseKind, keyOf: (it) => bodyOf(it).Stack }

const activeReleases: CatalogIndex = {
  kind: releaseKind,
  keyOf: (it) => (isGoingOn(bodyOf(it)) || bodyOf(it).IsFinishing ? 'active' : undefined),
}

/** Looks up a release by the id of its object. */
export const releaseById = (catalog: CatalogReader, id: string): Release | undefined =>
  getBody(catalog, releaseKind, id)

/** Lists the releases of a stack, the newest first. */
export const releasesOf = (catalog: CatalogReader, stack: string): Release[] =>
  catalog
    .lookup(releasesByStack, stack)
    .map(bodyOf)
    .sort((left, right) => right.Number - left.Number)

/** Lists the names of the stacks that have a release. */
export const stacksWithReleases = (catalog: CatalogReader): readonly string[] =>
  catalog.keys(releasesByStack)

/** Lists the releases for which the leader has work. */
export const activeReleasesOf = (catalog: CatalogReader): Release[] =>
  catalog.lookup(activeReleases, 'active').map(bodyOf)

/**
 * Finds the release that has left a stack as it is: the newest that did not go back by itself. One that was
 * replaced has gone back with its successor.
 *
 * @param releases - Those of one stack, the newest first.
 */
export const servingReleaseOf = (releases: readonly Release[]): Release | undefined =>
  releases.find((it) => !hasGoneBack(it) && it.State !== 'going back' && it.State !== 'replaced')

/** Builds the change that stores a release. It is refused if another write of it comes first. */
export function putRelease(catalog: CatalogReader, release: Release): Change {
  const id = releaseIdOf(release)
  return putChange(newObject(releaseKind, id, release), catalog.get(releaseKind, id)?.version)
}
