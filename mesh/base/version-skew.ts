// Which versions of the software work together: those of one minor release or of two consecutive
// ones, as in the version skew policies of etcd and Kubernetes. The patch number does not matter, and a
// prerelease such as `1.2.0-rc.1` counts as its release.

/** Returns `MAJOR.MINOR` of a semantic version, or null if the text is none. */
export const minorRelease = (version: string): string | null =>
  /^\d{1,6}\.\d{1,6}(?=$|\.)/.exec(version)?.[0] ?? null

/** Whether `left` belongs to an earlier minor release than `right`. False if either is no version. */
export function isOlderRelease(left: string, right: string): boolean {
  const [leftMajor, leftMinor] = numbersOf(left)
  const [rightMajor, rightMinor] = numbersOf(right)
  return leftMajor < rightMajor || (leftMajor === rightMajor && leftMinor < rightMinor)
}

/**
 * Whether more than one minor release separates two versions. `X.0` follows every release of the
 * major version before it, because an older build cannot know which of them is the last.
 */
export function isTooFarApart(left: string, right: string): boolean {
  if (isOlderRelease(right, left)) return isTooFarApart(right, left)
  if (!isOlderRelease(left, right)) return false
  const [oldMajor, oldMinor] = numbersOf(left)
  const [major, minor] = numbersOf(right)
  return major === oldMajor ? minor > oldMinor + 1 : major > oldMajor + 1 || minor > 0
}

/** The version skew policy in words, for error messages. */
export const skewRule = 'versions in one cluster may differ by one minor release at most'

function numbersOf(version: string): [major: number, minor: number] {
  const [major = Number.NaN, minor = Number.NaN] =
    minorRelease(version)?.split('.').map(Number) ?? []
  return [major, minor]
}
