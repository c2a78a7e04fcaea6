import { render } from "preact";
import { App } from "./App";
import { takeAnswerOfProvider } from "./state/provider";
import { watchSession } from "./state/session";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/controls.css";
import "./styles/data.css";
import "./styles/timeline.css";

watchSession();
takeAnswerOfProvider();
render(<App />, document.body);
