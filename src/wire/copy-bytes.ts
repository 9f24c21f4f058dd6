/** For fewer bytes, a loop is faster than the call of `Buffer.prototype.copy`. */
const minNativeCopyBytes = 32

// oxlint-disable-next-line typescript/unbound-method -- `copy` accepts any Uint8Array as `this`
const { copy } = Buffer.prototype as Buffer

/**
 * Copies bytes like `target.set(source.subarray(start, end), targetStart)`, but without allocating
 * a view, for the hot paths of the ingress. The caller ensures that `target` is large enough.
 */
export function copyBytes(
  source: Uint8Array,
  start: number,
  end: number,
  target: Uint8Array,
  targetStart: number,
): void {
  if (end - start >= minNativeCopyBytes) copy.call(source, target, targetStart, start, end)
  else
    for (let next = start; next < end; next++)
      target[targetStart + next - start] = source[next] ?? 0
}
