import { render } from "preact";
import { App } from "./App";
import { watchSession } from "./state/session";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/controls.css";
import "./styles/data.css";
import "./styles/timeline.css";

watchSession();
render(<App />, document.body);
