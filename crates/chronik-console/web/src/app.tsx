// The console's frame: login, navigation, theme and keyboard shortcuts.

import { type JSX, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import "uplot/dist/uPlot.min.css";
import { asError, LOGGED_OUT, logOut, useQuery } from "./api";
import { AlertsPage } from "./pages/alerts";
import { BackupPage } from "./pages/backup";
import { ConnectPage } from "./pages/connect";
import { GroupPage } from "./pages/group";
import { GroupsPage } from "./pages/groups";
import { LoginPage } from "./pages/login";
import { ManualPage } from "./pages/manual";
import { OverviewPage } from "./pages/overview";
import { SecurityPage } from "./pages/security";
import { SettingsPage } from "./pages/settings";
import { SubjectPage } from "./pages/subject";
import { SubjectsPage } from "./pages/subjects";
import { TopicPage } from "./pages/topic";
import { TopicsPage } from "./pages/topics";
import { UndoPage } from "./pages/undo";
import { WhyPage } from "./pages/why";
import { href, useLocation } from "./route";
import { SessionContext, useSession } from "./session";
import { finishSignOn, isCallback, promptAtNextSignOn } from "./single-sign-on";
import "./style.css";
import "./pages/manual.css";
import "./pages/records/records.css";
import "./pages/subject/subject.css";
import { Account, AccountNotices } from "./ui/account";
import { Badge, Empty, Failure, Icon, type IconName } from "./ui/basics";
import { escapeDirectionControls } from "./ui/bidi";
import { DONE, Options } from "./ui/dialog";
import { WithRights } from "./ui/rights";

const THEME = "chronik.theme";
/** `g` and then a section's key opens it. */
const SECTIONS: [IconName, string, string][] = [
  ["overview", "Overview", "o"],
  ["topics", "Topics", "t"],
  ["schemas", "Schemas", "r"],
  ["groups", "Groups", "g"],
  ["alerts", "Alerts", "a"],
  ["why", "Diagnostics", "w"],
  ["undo", "Undo", "u"],
  ["backup", "Backup", "b"],
  ["security", "Security", "s"],
  ["settings", "Settings", "c"],
  ["connect", "Connect", "n"],
  ["manual", "Manual", "m"],
];

function App({ signOnError }: { signOnError?: string }): JSX.Element | null {
  const session = useQuery("GET /session", 30_000);
  const isLoggedIn = session.data !== undefined;
  useEffect(() => {
    if (!isLoggedIn) return;
    // A new page also drops everything that the previous user has loaded.
    const reload = (): void => location.reload();
    addEventListener(LOGGED_OUT, reload);
    return () => removeEventListener(LOGGED_OUT, reload);
  }, [isLoggedIn]);
  if (session.error?.status === 401) return <LoginPage onLogin={session.reload} signOnError={signOnError} />;
  if (!session.data) {
    return session.error ? (
      <div class="alone">
        <Failure error={session.error} retry={session.reload} />
      </div>
    ) : null;
  }
  return (
    <SessionContext.Provider value={session.data}>
      <Sidebar />
      <main>
        <AccountNotices />
        <WithRights>
          <Page />
        </WithRights>
      </main>
      <Toast />
    </SessionContext.Provider>
  );
}

function Page(): JSX.Element {
  const [section, name, tab] = useLocation().path;
  const mayDescribeCluster = useSession().cluster_operations.length > 0;
  switch (section || (mayDescribeCluster ? "overview" : "topics")) {
    case "overview":
      return <OverviewPage />;
    case "topics":
      return name ? <TopicPage key={name} name={name} tab={tab || "records"} /> : <TopicsPage />;
    case "schemas":
      return name ? <SubjectPage key={name} name={name} tab={tab || "versions"} /> : <SubjectsPage />;
    case "groups":
      return name === undefined ? <GroupsPage /> : <GroupPage key={name} name={name} />;
    case "alerts":
      return <AlertsPage />;
    case "connect":
      return <ConnectPage tab={name || "java"} />;
    case "manual":
      return <ManualPage page={name || "index"} anchor={tab ?? ""} />;
    case "why":
      return <WhyPage tab={name || "events"} />;
    case "undo":
      return <UndoPage />;
    case "backup":
      return <BackupPage />;
    case "settings":
      return <SettingsPage tab={name || "cluster"} />;
    case "security":
      return <SecurityPage tab={name || "users"} />;
    default:
      return <Empty title="This page does not exist" />;
  }
}

function Sidebar(): JSX.Element {
  const session = useSession();
  const current = useLocation().path[0] || (session.cluster_operations.length > 0 ? "overview" : "topics");
  const leave = (): void => {
    if (session.account) promptAtNextSignOn();
    logOut().catch(reportFailedLogout);
  };
  const chooseTheme = (theme: string): void => {
    localStorage.setItem(THEME, theme);
    applyTheme();
  };
  return (
    <aside>
      <a class="brand" href="#/">
        <img src="console/icon.svg" alt="" /> Chronik
      </a>
      <nav aria-label="Main">
        {SECTIONS.map(([id, label, key]) => (
          <a
            key={id}
            href={href([id])}
            aria-current={id === current ? "page" : undefined}
            title={`Shortcut: g, then ${key}`}
          >
            <Icon name={id} /> {label}
          </a>
        ))}
      </nav>
      <footer>
        {session.read_only_reason && (
          <details>
            <summary>
              <Badge tone="warn">Read-only</Badge>
            </summary>
            {session.read_only_reason}
          </details>
        )}
        <Account />
        <span>
          Node {session.node} · {session.version} · <a href="api/v1/openapi.json">API</a>
        </span>
        <div>
          <select
            aria-label="Theme"
            value={localStorage.getItem(THEME) ?? "system"}
            onChange={(event) => chooseTheme(event.currentTarget.value)}
          >
            <Options of={{ system: "System theme", light: "Light theme", dark: "Dark theme" }} />
          </select>
          {session.authenticated && (
            <button type="button" onClick={leave}>
              Log out
            </button>
          )}
        </div>
      </footer>
    </aside>
  );
}

function reportFailedLogout(thrown: unknown): void {
  const detail = `You are still logged in: ${asError(thrown).message}. Try again.`;
  dispatchEvent(new CustomEvent(DONE, { detail }));
}

function Toast(): JSX.Element {
  const [text, setText] = useState("");
  useEffect(() => {
    let timer = 0;
    const show = (event: Event): void => {
      const { detail } = event as CustomEvent<string>;
      setText(detail);
      clearTimeout(timer);
      timer = window.setTimeout(() => setText(""), Math.max(5000, 150 * detail.length));
    };
    addEventListener(DONE, show);
    return () => removeEventListener(DONE, show);
  }, []);
  return <output class="toast">{text}</output>;
}

const prefersDark = matchMedia("(prefers-color-scheme: dark)");

function applyTheme(): void {
  const chosen = localStorage.getItem(THEME) ?? "system";
  document.documentElement.dataset.theme = chosen === "system" ? (prefersDark.matches ? "dark" : "light") : chosen;
}

let previousKey = "";

function handleShortcut(event: KeyboardEvent): void {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const section = SECTIONS.find(([, , key]) => previousKey === "g" && key === event.key);
  previousKey = section ? "" : event.key;
  if (section) location.hash = href([section[0]]);
  if (event.key === "/") {
    event.preventDefault();
    document.querySelector<HTMLInputElement>("input[type=search]")?.focus();
  }
}

escapeDirectionControls();
applyTheme();
prefersDark.addEventListener("change", applyTheme);
addEventListener("keydown", handleShortcut);
const root = document.getElementById("app") ?? document.body;
if (isCallback()) {
  render(<p class="alone">Logging in…</p>, root);
  finishSignOn().then(
    () => render(<App />, root),
    (thrown) => render(<App signOnError={asError(thrown).message} />, root),
  );
} else {
  render(<App />, root);
}
