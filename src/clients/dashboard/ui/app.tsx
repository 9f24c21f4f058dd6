// The frame around every page: navigation, connection state, and the states without a cluster.
import { useSignalEffect } from '@preact/signals'
import type { JSX } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import { isSignedOut } from './api.ts'
import { sections, type PageLocation } from './logic/location.ts'
import { caller, cluster, clusterName, connectionError, nameOfNode, page } from './store.ts'
import { theme, toggleTheme } from './theme.ts'
import { ClusterPage } from './views/cluster-page.tsx'
import { DoctorPage, FindingCount } from './views/doctor-page.tsx'
import { Empty, Loading, Notice, Status } from './views/elements.tsx'
import { IngressPage } from './views/ingress-page.tsx'
import { MapPage } from './views/map/map-page.tsx'
import { NodePage } from './views/node-page.tsx'
import { NetworksPage } from './views/networks-page.tsx'
import { RoutePage } from './views/routes/route-page.tsx'
import { RoutesPage } from './views/routes/routes-page.tsx'
import { ServicePage } from './views/service-page.tsx'
import { ServicesPage } from './views/services-page.tsx'
import { StackPage } from './views/stack-page.tsx'
import { VolumesPage } from './views/volumes-page.tsx'

/** The root component. */
export function App(): JSX.Element {
  const main = useRef<HTMLElement>(null)
  const shown = useRef<PageLocation | null>(null)
  const current = page.value

  useSignalEffect(() => {
    document.title = [titleOf(page.value), clusterName.value, 'meshd'].filter(Boolean).join(' · ')
  })
  useEffect(() => {
    // As after a page load, the keyboard and screen readers continue at the new content.
    if (shown.current !== null) {
      main.current?.focus({ preventScroll: true })
      scrollTo(0, 0)
    }
    shown.current = current
  }, [current])

  return (
    <>
      <header class="top-bar">
        <button class="button skip" type="button" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <span class="brand">
          <img src="/icon.svg" alt="meshd" width="26" height="26" />
          <ClusterName />
        </span>
        <nav aria-label="Sections">
          {sections.map(({ name, title, href }) => (
            <a key={name} href={href} aria-current={name === current?.section ? 'page' : undefined}>
              {title}
              {name === 'doctor' && cluster.value !== null && <FindingCount />}
            </a>
          ))}
        </nav>
        <SessionState />
      </header>
      <main ref={main} tabIndex={-1}>
        <Content />
      </main>
    </>
  )
}

function titleOf(current: PageLocation | null): string {
  if (current?.section === 'cluster' && current.name !== undefined) return nameOfNode(current.name)
  return (
    current?.stack ??
    current?.name ??
    sections.find(({ name }) => name === current?.section)?.title ??
    'Dashboard'
  )
}

function ClusterName(): JSX.Element | null {
  const name = clusterName.value
  if (name === null) return null
  const source = caller.value?.Context === undefined ? 'manager' : 'context'
  return (
    <span class="cluster-name" title={`The cluster of ${source} ${name}`}>
      {name}
    </span>
  )
}

function ConnectionStatus(): JSX.Element {
  if (isSignedOut.value || connectionError.value !== null) {
    return <Status tone="bad">Disconnected</Status>
  }
  if (cluster.value === null) return <Status tone="idle">Connecting</Status>
  if (!cluster.value.HasQuorum) return <Status tone="warn">No leader</Status>
  return <Status tone="good">Live</Status>
}

function SessionState(): JSX.Element {
  const isDark = theme.value === 'dark'
  const { User, Role } = caller.value ?? {}

  return (
    <div class="session">
      <span role="status">
        <ConnectionStatus />
      </span>
      {Role !== undefined && (
        <span class="badge user" title={`User ${User}, role ${Role}`}>
          {Role === 'reader' ? 'read-only' : Role}
        </span>
      )}
      <button
        class="icon-button"
        type="button"
        aria-label={`Use the ${isDark ? 'light' : 'dark'} theme`}
        onClick={toggleTheme}
      >
        <svg viewBox="0 0 20 20" aria-hidden="true">
          <circle cx="10" cy="10" r="7" fill="none" stroke="currentColor" stroke-width="1.5" />
          <path d="M10 3a7 7 0 0 1 0 14z" fill="currentColor" />
        </svg>
      </button>
    </div>
  )
}

function Content(): JSX.Element {
  const error = connectionError.value
  if (isSignedOut.value) {
    return (
      <Empty level="h1" title="This browser is not signed in">
        Each address works once. Open the last address that the terminal of{' '}
        <code>meshctl dashboard</code> shows.
      </Empty>
    )
  }

  if (cluster.value === null || page.value === null) {
    if (error === null) return <Loading what="the cluster" />
    return (
      <Empty level="h1" title="The cluster cannot be reached">
        {error}. This page keeps trying.
      </Empty>
    )
  }

  return (
    <>
      {error !== null && (
        <Notice tone="bad" title="Disconnected. This is the last known state." isAlert>
          {error}. This page keeps trying.
        </Notice>
      )}
      {error === null && !cluster.value.HasQuorum && (
        <Notice tone="bad" title="The cluster has no leader." isAlert>
          Tasks keep running and receive traffic, but nothing can be changed. This is the state that
          manager {nameOfNode(cluster.value.NodeID)} knows, which may be out of date. It must reach
          more than half of the managers, counting itself.
        </Notice>
      )}
      <div class={error === null ? 'page' : 'page stale'}>{renderPage(page.value)}</div>
    </>
  )
}

const pages = {
  cluster: ClusterPage,
  map: MapPage,
  services: ServicesPage,
  routes: RoutesPage,
  ingress: IngressPage,
  networks: NetworksPage,
  volumes: VolumesPage,
  doctor: DoctorPage,
}

function renderPage({ section, name, stack, tab = 'overview' }: PageLocation): JSX.Element {
  if (stack !== undefined) return <StackPage key={stack} name={stack} />
  if (section === 'cluster' && name !== undefined) return <NodePage id={name} />
  if (section === 'services' && name !== undefined) {
    return <ServicePage name={name} tab={tab} />
  }
  if (section === 'routes' && name !== undefined) return <RoutePage name={name} />
  const Page = pages[section]
  return <Page />
}
