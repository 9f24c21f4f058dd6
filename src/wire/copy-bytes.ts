/** Below this a loop costs less than a call. */
const shortBytes = 32

// oxlint-disable-next-line typescript/unbound-method -- it takes any Uint8Array for `this`
const { copy } = Buffer.prototype as Buffer

/** As `into.set(from.subarray(start, end), at)`, without making that view. The caller sees to room. */
export function copyBytes(
  from: Uint8Array,
  start: number,
  end: number,
  into: Uint8Array,
  at: number,
): void {
  if (end - start >= shortBytes) copy.call(from, into, at, start, end)
  else for (let next = start; next < end; next++) into[at + next - start] = from[next] ?? 0
}
