/** A name with the provider that defines it, such as `auth@file`. */
export interface ProviderReference {
  readonly name: string
  readonly provider: string
}

/** Adds the provider of the object that holds a reference, unless the reference names one. */
export const qualifyReference = (text: string, ownProvider: string): string =>
  text.includes('@') ? text : `${text}@${ownProvider}`

/**
 * Splits a reference such as `auth@file` into its name and its provider. Traefik v2 calls the
 * provider of labels `docker` and v3 calls it `swarm`; both become `swarm`.
 *
 * @param ownProvider - The provider of the object that holds the reference.
 */
export function splitReference(text: string, ownProvider: string = 'swarm'): ProviderReference {
  const at = text.lastIndexOf('@')
  if (at < 0) return { name: text, provider: ownProvider }
  const provider = text.slice(at + 1)
  return { name: text.slice(0, at), provider: provider === 'docker' ? 'swarm' : provider }
}

/**
 * Lists what a reference may mean, as `NAME@PROVIDER`, the likeliest first. `docker` is also the provider
 * of stand-alone containers, whose own labels mean other containers first.
 */
export function meaningsOf(text: string, ownProvider: string): string[] {
  const { name, provider } = splitReference(qualifyReference(text, ownProvider))
  if (provider !== 'swarm' || text.endsWith('@swarm')) return [`${name}@${provider}`]
  const both = [`${name}@swarm`, `${name}@docker`]
  return ownProvider === 'docker' ? both.toReversed() : both
}
