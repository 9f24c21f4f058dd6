// The dashboard's pages and their addresses. They are in the fragment, so the server has one page.

/** The entries of the navigation. */
export const sections = [
  { name: 'cluster', title: 'Cluster', href: '#/' },
  { name: 'services', title: 'Services', href: '#/services' },
  { name: 'ingress', title: 'Edge', href: '#/ingress' },
  { name: 'networks', title: 'Networks', href: '#/networks' },
  { name: 'volumes', title: 'Volumes', href: '#/volumes' },
  { name: 'doctor', title: 'Doctor', href: '#/doctor' },
] as const

export interface PageLocation {
  readonly section: (typeof sections)[number]['name']
  /** The name of the service whose page it is. */
  readonly service?: string
}

/** Parses `location.hash`. An unknown address leads to the cluster's page. */
export function parseLocation(hash: string): PageLocation {
  const [, first, second = ''] = hash.split('/')
  const section = sections.find(({ name }) => name === first)?.name ?? 'cluster'
  if (section !== 'services' || second === '') return { section }
  try {
    return { section, service: decodeURIComponent(second) }
  } catch {
    return { section }
  }
}

/** Returns the address of a service's page. */
export const serviceHref = (name: string): string => `#/services/${encodeURIComponent(name)}`
