// The dashboard's pages and their addresses. They are in the fragment, so the server has one page.

/** The entries of the navigation. */
export const sections = [
  { name: 'cluster', title: 'Cluster', href: '#/' },
  { name: 'map', title: 'Map', href: '#/map' },
  { name: 'services', title: 'Services', href: '#/services' },
  { name: 'routes', title: 'Routes', href: '#/routes' },
  { name: 'ingress', title: 'Edge', href: '#/ingress' },
  { name: 'networks', title: 'Networks', href: '#/networks' },
  { name: 'volumes', title: 'Volumes', href: '#/volumes' },
  { name: 'doctor', title: 'Doctor', href: '#/doctor' },
] as const

export interface PageLocation {
  readonly section: (typeof sections)[number]['name']
  /** The object of the section whose page it is, such as a service. */
  readonly name?: string
  /** The text with which the page's search starts. */
  readonly search?: string
}

/** Parses `location.hash`. An unknown address leads to the cluster's page. */
export function parseLocation(hash: string): PageLocation {
  const [path = '', query] = hash.split('?')
  const [, first, second = ''] = path.split('/')
  const section = sections.find(({ name }) => name === first)?.name ?? 'cluster'
  const search = new URLSearchParams(query).get('search')
  if (second === '') return { section, ...(search && { search }) }
  try {
    return { section, name: decodeURIComponent(second) }
  } catch {
    return { section }
  }
}

/** Returns the address of a node's page. It has the id, because two nodes can have one name. */
export const nodeHref = (id: string): string => `#/cluster/${encodeURIComponent(id)}`

/** Returns the address of the map around a service, a container or a server. */
export const mapHref = (name: string): string => `#/map/${encodeURIComponent(name)}`

/** Returns the address of a service's page. */
export const serviceHref = (name: string): string => `#/services/${encodeURIComponent(name)}`

/** Returns the address of a route's page. Routers of different protocols may have the same name. */
export const routeHref = (name: string, protocol = 'http'): string =>
  `#/routes/${encodeURIComponent(protocol === 'http' ? name : `${protocol}/${name}`)}`

/** Returns the address of the list of routes, with a text or a URL in its search. */
export const routeSearchHref = (search: string): string =>
  search === '' ? '#/routes' : `#/routes?${new URLSearchParams({ search })}`
