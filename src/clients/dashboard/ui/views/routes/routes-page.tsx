// All routes of the edge, with a search that also explains a URL.
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { countOf } from '../../logic/format.ts'
import { listLabelProblems } from '../../logic/label-problems.ts'
import {
  isUnguarded,
  matchesSearch,
  needsAttention,
  urlOfSearch,
  type RouteRow,
} from '../../logic/routes/route-list.ts'
import { useSearch } from '../../search.ts'
import { Choice, Empty, Loaded, PageHeader, Panel, Status, Table, WithCode } from '../elements.tsx'
import { StatsNotice, useRouting } from '../service-table.tsx'
import { currentRowsOf, RouterOwner, RouteTable } from './route-table.tsx'
import { UrlExplanation, useExplanation } from './url-explanation.tsx'

const filters: Readonly<Record<string, (row: RouteRow) => boolean>> = {
  All: () => true,
  'Need attention': needsAttention,
  Guarded: ({ router }) => (router.Guards ?? []).length > 0,
  Unguarded: ({ router }) => isUnguarded(router),
}

export function RoutesPage(): JSX.Element {
  const { routers, edge } = useRouting()
  const [search, onSearch] = useSearch('routes')

  // A URL also selects the routes that compete for it, whatever their rules look like.
  const url = urlOfSearch(search, edge)
  const question = useExplanation(url)
  const { Route, OtherRoutes = [] } = question.answer.data?.explanation ?? {}
  const competing = new Set([Route, ...OtherRoutes].map((it) => it?.Router?.Name))
  const all = currentRowsOf(routers.data ?? [])
  const found = all.filter((row) => competing.has(row.name) || matchesSearch(row, search))

  return (
    <>
      <PageHeader title="Routes" note="Where the edge sends requests, and who may pass">
        <input
          class="route-search"
          type="search"
          aria-label="Search routes, or explain a URL"
          placeholder="Search, or paste a URL to see where it leads"
          spellcheck={false}
          value={search}
          onInput={({ currentTarget }) => onSearch(currentTarget.value)}
        />
      </PageHeader>
      <StatsNotice />
      {url !== null && <UrlExplanation {...question} />}
      <Loaded from={routers} what="the routes">
        {() =>
          all.length === 0 ? (
            <NoRoutes isEdgeOff={edge?.Enabled === false} />
          ) : (
            <FilteredRoutes rows={found} winner={Route?.Router} />
          )
        }
      </Loaded>
      {search === '' && <LabelProblems routers={routers.data ?? []} />}
    </>
  )
}

const NoRoutes = ({ isEdgeOff }: { isEdgeOff: boolean }): JSX.Element => (
  <div class="card">
    <Empty title={isEdgeOff ? 'The edge is off' : 'No routes'}>
      After <code>meshctl edge enable</code>, a <code>mesh.route</code> label or Traefik's labels
      route a host name to a service.
    </Empty>
  </div>
)

function FilteredRoutes({
  rows,
  winner,
}: {
  rows: readonly RouteRow[]
  winner: ApiRouter | undefined
}): JSX.Element {
  const [chosen, choose] = useState('All')
  const options = Object.entries(filters).map(([name, isWanted]) => ({
    name,
    items: rows.filter(isWanted),
    isWarning: isWanted === needsAttention,
  }))
  const shown = options.find(({ name }) => name === chosen)?.items ?? []
  return (
    <Panel
      title={countOf(shown.length, 'route')}
      aside={<Choice label="Filter routes" options={options} chosen={chosen} onChoose={choose} />}
    >
      {shown.length === 0 ? (
        <Empty title="No route matches">
          Try a part of a host, a service or a middleware, or another filter.
        </Empty>
      ) : (
        <RouteTable rows={shown} winner={winner} />
      )}
    </Panel>
  )
}

function LabelProblems({ routers }: { routers: readonly ApiRouter[] }): JSX.Element | null {
  const rows = listLabelProblems(routers)
  if (rows.length === 0) return null
  return (
    <Panel
      title="Label problems"
      aside={<Status tone="warn">{countOf(rows.length, 'problem')}</Status>}
    >
      <Table
        label="Label problems"
        rows={rows}
        keyOf={({ ServiceName, text }) => `${ServiceName} ${text}`}
        columns={[
          { title: 'Declared by', class: 'wrap', cell: (row) => <RouterOwner {...row} /> },
          { title: 'Routes', class: 'wrap wide', cell: ({ routes }) => routes.join(', ') || '–' },
          { title: 'Problem', class: 'wrap prose', cell: ({ text }) => <WithCode text={text} /> },
        ]}
      />
    </Panel>
  )
}
