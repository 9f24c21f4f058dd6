// All services, grouped by stack.
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { countOf } from '../logic/format.ts'
import { bySeverity, isProblem } from '../logic/health.ts'
import { stackHref, unhealthySearch } from '../logic/location.ts'
import { useSearch } from '../search.ts'
import { currentHealthOf, services } from '../store.ts'
import { Empty, PageHeader, Panel, ShowMore } from './elements.tsx'
import { ImagePanel } from './image-panel.tsx'
import { NoServices, ServiceTable, StatsNotice, useRouting } from './service-table.tsx'

const stacksPerPage = 20
const noStack = 'Not in a stack'

const isAlone = ({ Stack }: ServiceSummary): number => Number(Stack === undefined)

/** Returns the services that a search selects, those with problems first. */
function findServices(search: string): ServiceSummary[] {
  const matches = (service: ServiceSummary): boolean => {
    if (search === unhealthySearch) return isProblem(currentHealthOf(service))
    const { Name, Image, Stack = '' } = service
    return `${Name} ${Image} ${Stack}`.toLowerCase().includes(search)
  }
  // A stack takes the place of its first service, so those with problems come first.
  return services.value
    .filter(matches)
    .map((service) => ({ service, health: currentHealthOf(service) }))
    .sort((a, b) => bySeverity(a.health, b.health) || isAlone(a.service) - isAlone(b.service))
    .map(({ service }) => service)
}

export function ServicesPage(): JSX.Element {
  const routing = useRouting()
  const [filter, setFilter] = useSearch('services')
  const [limit, setLimit] = useState(stacksPerPage)

  const all = services.value
  const matching = findServices(filter.trim().toLowerCase())
  const stacks = [...Map.groupBy(matching, ({ Stack }) => Stack)]
  const stackCount = new Set(all.flatMap(({ Stack }) => Stack ?? [])).size

  return (
    <>
      <PageHeader
        title="Stacks and services"
        note={`${countOf(stackCount, 'stack')} · ${countOf(all.length, 'service')}`}
      >
        <input
          type="search"
          aria-label="Filter services"
          placeholder="Name or image"
          value={filter}
          onInput={({ currentTarget }) => setFilter(currentTarget.value)}
        />
      </PageHeader>
      <StatsNotice />
      {all.length === 0 && <NoServices />}
      {all.length > 0 && matching.length === 0 && (
        <Empty title="No service matches">Try a part of a name, a stack or an image.</Empty>
      )}
      {stacks.slice(0, limit).map(([stack, members]) => (
        <Panel
          key={stack ?? ''}
          title={stack === undefined ? noStack : <a href={stackHref(stack)}>{stack}</a>}
          aside={countOf(members.length, 'service')}
        >
          <ServiceTable
            label={`Services: ${stack ?? noStack}`}
            services={members}
            routing={routing}
          />
        </Panel>
      ))}
      <ShowMore remaining={stacks.length - limit} onClick={() => setLimit(limit + stacksPerPage)} />
      <ImagePanel />
    </>
  )
}
