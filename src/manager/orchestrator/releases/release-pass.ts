// One release in one pass, with its services.
import { readCarried } from '#model/releases/by-hand.ts'
import type { ReleasedService, SetName } from '#model/releases/release-spec.ts'
import {
  releaseIdOf,
  type Release,
  type ReleaseCause,
  type ReleaseEntry,
  type ReleaseState,
} from '#model/releases/release.ts'
import { isDeployMember, type DeployMember } from '#model/service-deploy.ts'
import { serviceByName, type ServiceView } from '#model/service.ts'
import type { RestorePoint } from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'

/** What the rules for one release read and edit. The services that it changes are in the scope of the pass. */
export class ReleasePass {
  readonly changeSet: ChangeSet
  readonly id: string
  readonly #stored: Release
  readonly #entries: ReadonlyMap<string, ReleaseEntry>
  readonly #specs = new Map<string, ReleasedService | undefined>()

  constructor(changeSet: ChangeSet, stored: Release) {
    this.changeSet = changeSet
    this.id = releaseIdOf(stored)
    this.#stored = stored
    this.#entries = new Map(stored.Services.map((entry) => [entry.Name, entry]))
  }

  /** The release, with the edits of the pass. */
  get release(): Release {
    return this.changeSet.releaseOf(this.id) ?? this.#stored
  }

  /** The restore point that the release makes, or to which it returns. */
  get point(): RestorePoint | undefined {
    const point = this.changeSet.restorePointOf(this.#stored.Stack)
    return point?.Id === this.#stored.RestorePoint ? point : undefined
  }

  /** The services whose turn has come. */
  get members(): DeployMember[] {
    return this.#stored.Services.flatMap(({ Name }) => this.member(Name) ?? [])
  }

  entry(name: string): ReleaseEntry | undefined {
    return this.#entries.get(name)
  }

  service(name: string): ServiceView | undefined {
    return this.changeSet.service(serviceByName(this.changeSet.catalog, name)?.id ?? '')
  }

  /** Looks up a service whose turn has come. */
  member(name: string): DeployMember | undefined {
    const service = this.service(name)
    return isDeployMember(service) && service.body.Deploy.ID === this.id ? service : undefined
  }

  /** Reads a service from one of the two sets. */
  read(entry: ReleaseEntry, set: SetName): ReleasedService | undefined {
    return this.#specs.getOrInsertComputed(`${set} ${entry.Name}`, () =>
      readCarried(this.changeSet.catalog, this.#stored, entry, set),
    )
  }

  update(release: Release): void {
    this.changeSet.replaceRelease(release)
  }

  /** Must precede the write of a spec; see `Release.Step`. */
  beginWrite(): void {
    this.update({ ...this.release, Step: this.#stored.Step + 1 })
  }

  /** Ends or pauses the release, and notes where each service is. */
  end(State: ReleaseState, Cause: ReleaseCause | undefined): void {
    const { Cause: _former, ...release } = this.release
    const Services = release.Services.map((entry): ReleaseEntry => {
      const { State: Outcome, Obstacle } = this.member(entry.Name)?.body.Deploy ?? {}
      return { ...entry, ...(Outcome && { Outcome }), ...(Obstacle !== undefined && { Obstacle }) }
    })
    const EndedAtMs = this.changeSet.nowMs
    this.update({ ...release, State, ...(Cause && { Cause }), EndedAtMs, Services })
  }
}
