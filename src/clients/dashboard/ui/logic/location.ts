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

/** The tabs of a service's page. */
export const serviceTabs = [
  { name: 'overview', title: 'Overview' },
  { name: 'logs', title: 'Logs' },
  { name: 'traffic', title: 'Traffic' },
  { name: 'tasks', title: 'Tasks' },
  { name: 'access', title: 'Access' },
  { name: 'spec', title: 'Spec' },
] as const

export type ServiceTab = (typeof serviceTabs)[number]['name']

export interface PageLocation {
  readonly section: (typeof sections)[number]['name']
  /** The object of the section whose page it is, such as a service. */
  readonly name?: string
  /** The stack whose page it is. */
  readonly stack?: string
  readonly tab?: ServiceTab
  /** The id of the task whose log a service's page shows first. */
  readonly task?: string
  /** The text with which the page's search starts. */
  readonly search?: string
}

/** Parses `location.hash`. An unknown address leads to the cluster's page. */
export function parseLocation(hash: string): PageLocation {
  const [path = '', query] = hash.split('?')
  const [, first, second = '', third] = path.split('/')
  const section = sections.find(({ name }) => name === first)?.name ?? 'cluster'
  const search = new URLSearchParams(query).get('search')
  if (second === '') return { section, ...(search && { search }) }

  const tab = serviceTabs.find(({ name }) => name === third)?.name
  const task = new URLSearchParams(query).get('task')
  try {
    if (first === 'stacks') return { section: 'services', stack: decodeURIComponent(second) }
    return { section, name: decodeURIComponent(second), ...(tab && { tab }), ...(task && { task }) }
  } catch {
    return { section }
  }
}

/** Returns the address of a node's page. It has the id, because two nodes can have one name. */
export const nodeHref = (id: string): string => `#/cluster/${encodeURIComponent(id)}`

/** Returns the address of the map around a service, a container or a server. */
export const mapHref = (name: string): string => `#/map/${encodeURIComponent(name)}`

/** Returns the address of a service's page. */
export const serviceHref = (name: string, tab: ServiceTab = 'overview'): string =>
  `#/services/${encodeURIComponent(name)}${tab === 'overview' ? '' : `/${tab}`}`

/** Returns the address of a stack's page. */
export const stackHref = (name: string): string => `#/stacks/${encodeURIComponent(name)}`

/** Returns the address of a task's log. The task may have been removed. */
export const taskLogHref = (service: string, task: string): string =>
  `${serviceHref(service, 'logs')}?task=${encodeURIComponent(task)}`

/** Returns the address of a route's page. Routers of different protocols may have the same name. */
export const routeHref = (name: string, protocol = 'http'): string =>
  `#/routes/${encodeURIComponent(protocol === 'http' ? name : `${protocol}/${name}`)}`

/** Removes `user:password@` from a URL. Without a scheme it needs the colon, because `web@file` names a route. */
export const withoutCredentials = (url: string): string =>
  url.replace(/^(?:(\s*(?:http|ws)s?:\/\/)[^\s/?#]*|[^\s/?#:]*:[^\s/?#]*)@/i, '$1')

/** Returns the address of a section with a text in its search. A password stays out of the browser's history. */
export const searchHref = (section: PageLocation['section'], text: string): string =>
  `#/${section}${text === '' ? '' : `?${new URLSearchParams({ search: withoutCredentials(text) })}`}`

/** Returns the address of the list of routes, with a text or a URL in its search. */
export const routeSearchHref = (search: string): string => searchHref('routes', search)

/** The search that lists the amber and red services. */
export const unhealthySearch = 'is:unhealthy'
