// The folder of a target that holds the blobs of pushed images. It gets a snapshot only when the
// needed blobs have changed, and restic stores each blob once.

/** The name of that folder. */
export const imagesFolder = 'images'

/**
 * Returns the snapshots that may hold the images of a backup of the state. They are saved just after
 * the state if they have changed, and otherwise an earlier snapshot has them.
 *
 * @param snapshots - Oldest first.
 */
export const snapshotsAround = <Snapshot extends { readonly timeMs: number }>(
  snapshots: readonly Snapshot[],
  stateAtMs: number,
): Snapshot[] =>
  [
    snapshots.findLast(({ timeMs }) => timeMs < stateAtMs),
    snapshots.find(({ timeMs }) => timeMs >= stateAtMs),
  ].filter((it) => it !== undefined)

/** Returns the snapshots that no backup of the state needs. The newest always stays. */
export function unneededSnapshots<Snapshot extends { readonly timeMs: number }>(
  snapshots: readonly Snapshot[],
  statesAtMs: readonly number[],
): Snapshot[] {
  const needed = new Set(statesAtMs.flatMap((atMs) => snapshotsAround(snapshots, atMs)))
  return snapshots.slice(0, -1).filter((it) => !needed.has(it))
}
