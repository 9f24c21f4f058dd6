// Which versions can be published, and which of them a new user gets.

/** Whether a version can be published. A patch release has no candidate, because `apt upgrade` would install it. */
export const isPublishable = (version: string): boolean =>
  /^\d+\.\d+\.(?:\d+|0-rc\.\d+)$/.test(version)

/** Returns the version of the site and the install script: the highest, and a candidate only if there is no release. */
export function recommendedVersion(versions: readonly string[]): string | undefined {
  const releases = versions.filter((version) => !version.includes('-'))
  const choices = releases.length > 0 ? releases : versions
  return choices.toSorted((a, b) => a.localeCompare(b, 'en', { numeric: true })).at(-1)
}
